package machine

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"math"
	"os"
	"slices"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/printable"
)

// sortKey computes the number by which a machine is sorted. The highest number comes first.
type sortKey func(*wire.Machine) float64

const sortNames = "name, age, free-memory, free-disk, cpus or load"

// sortKeys maps each --sort value to a function that computes a machine's sort key.
var sortKeys = map[string]sortKey{
	"name":        nil,
	"age":         byAge,
	"free-memory": byCapacity(func(c *wire.Capacity) float64 { return float64(c.MemoryBytes) }),
	"free-disk":   byCapacity(func(c *wire.Capacity) float64 { return float64(c.DiskBytes) }),
	"cpus":        byCapacity(func(c *wire.Capacity) float64 { return float64(c.CPUs) }),
	"load":        byCapacity(func(c *wire.Capacity) float64 { return -c.Load / float64(max(1, c.CPUs)) }),
}

// byAge puts the oldest check-in first. It uses the time of the check-in rather than its age, because each page of a long
// list computes the ages at a different moment. A machine that has never checked in comes last.
func byAge(m *wire.Machine) float64 {
	if m.LastCheck == nil {
		return math.Inf(-1)
	}
	return -float64(m.LastCheck.UnixMilli())
}

// byCapacity puts the machine with the most free capacity first. A machine with unknown capacity comes last.
func byCapacity(available func(*wire.Capacity) float64) sortKey {
	return func(m *wire.Machine) float64 {
		if m.Capacity == nil {
			return math.Inf(-1)
		}
		return available(m.Capacity)
	}
}

// Size limits for the JSON rows that a listSorter holds, in bytes.
const (
	maxSortMemory   = 4 << 20
	maxSortFileSize = 8 << 30
)

// listSorter sorts machines by a number, such as their free memory. The plane cannot paginate in this order,
// because the numbers change between requests. A long list spills to an unlinked temporary file, and only 24
// bytes per row stay in memory.
type listSorter struct {
	key           sortKey
	tempDir       string // directory for the temporary file; "" means the system default
	rowIndex      []sortedRow
	spillFile     *os.File     // nil as long as all rows fit in memory
	spillFileSize int64        // the size of the file
	unspilledJSON bytes.Buffer // the rows that have not been written to the file yet
}

type sortedRow struct {
	key                    float64
	startOffset, endOffset int64
}

func (s *listSorter) add(m *wire.Machine) error {
	start := s.spillFileSize + int64(s.unspilledJSON.Len())
	if start > maxSortFileSize {
		return fault.New(fault.Failure, wire.CodeTooLarge, "the list is too long to sort (limit %s)", printable.Size(maxSortFileSize)).
			WithHint("select fewer machines, for example with --selector")
	}

	b, err := json.Marshal(m)
	if err != nil {
		return err
	}

	s.rowIndex = append(s.rowIndex, sortedRow{s.key(m), start, start + int64(len(b))})
	s.unspilledJSON.Write(b)
	if s.unspilledJSON.Len() < maxSortMemory {
		return nil
	}

	if err := s.spill(); err != nil {
		return fault.New(fault.Failure, fault.CodeFailure, "cannot sort the list: %w", err).
			WithHint("set TMPDIR to a directory with free space, or select fewer machines")
	}

	return nil
}

func (s *listSorter) spill() (err error) {
	if s.spillFile == nil {
		s.spillFile, err = os.CreateTemp(s.tempDir, "fleet-sort-") // CreateTemp uses mode 0600
		if err != nil {
			return err
		}
		if err := os.Remove(s.spillFile.Name()); err != nil {
			return err
		}
	}

	n, err := s.unspilledJSON.WriteTo(s.spillFile)
	s.spillFileSize += n
	return err
}

// eachSorted calls f for every machine, starting with the highest key. Ties keep their original order.
func (s *listSorter) eachSorted(f func(m *wire.Machine, size int) error) error {
	slices.SortFunc(s.rowIndex, func(a, b sortedRow) int {
		return cmp.Or(cmp.Compare(b.key, a.key), cmp.Compare(a.startOffset, b.startOffset))
	})
	for _, row := range s.rowIndex {
		b := make([]byte, row.endOffset-row.startOffset)
		if row.startOffset >= s.spillFileSize {
			copy(b, s.unspilledJSON.Bytes()[row.startOffset-s.spillFileSize:])
		} else if _, err := s.spillFile.ReadAt(b, row.startOffset); err != nil {
			return fmt.Errorf("cannot sort the list: %w", err)
		}

		var m wire.Machine
		if err := json.Unmarshal(b, &m); err != nil {
			return err
		}
		if err := f(&m, len(b)); err != nil {
			return err
		}
	}

	return nil
}

func (s *listSorter) close() {
	if s.spillFile != nil {
		s.spillFile.Close()
	}
}
