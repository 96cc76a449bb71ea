package planecmd

import (
	"bytes"
	"cmp"
	"fmt"
	"os"
	"slices"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/printable"
	"fleet.example/fleet/core/quickjson"
	"fleet.example/fleet/core/wire"
)

// Size limits for the JSON rows that a listSorter holds, in bytes.
const (
	SortInMemory = 4 << 20
	sortInFile   = 8 << 30
)

// ListSorter sorts machines by a number, such as their free memory. The plane cannot paginate in this order,
// because the numbers change between requests. A long list spills to an unlinked temporary file, and only 24
// bytes per row stay in memory.
type ListSorter struct {
	Lv      ListView
	Dir     string // directory for the temporary file; "" means the system default
	rows    []sortedRow
	file    *os.File     // nil as long as all rows fit in memory
	Written int64        // the size of the file
	rest    bytes.Buffer // the rows that have not been written to the file yet
}

type sortedRow struct {
	key        float64
	start, end int64
}

func (s *ListSorter) Add(m *wire.Machine) error {
	start := s.Written + int64(s.rest.Len())
	if start > sortInFile {
		return fault.New(fault.Failure, wire.CodeTooLarge, "the list is too long to sort (limit %s)", printable.Size(sortInFile)).
			WithHint("select fewer machines, for example with --selector")
	}
	b := m.AppendJSON(s.rest.AvailableBuffer())
	s.rows = append(s.rows, sortedRow{s.Lv.Key(m), start, start + int64(len(b))})
	if s.rest.Write(b); s.rest.Len() < SortInMemory {
		return nil
	}
	if err := s.spill(); err != nil {
		return fault.New(fault.Failure, fault.CodeFailure, "cannot sort the list: %w", err).WithHint("set TMPDIR to a directory with free space, or select fewer machines")
	}
	return nil
}

func (s *ListSorter) spill() (err error) {
	if s.file == nil {
		if s.file, err = os.CreateTemp(s.Dir, "fleet-sort-"); err != nil { // CreateTemp uses mode 0600
			return err
		}
		if err := os.Remove(s.file.Name()); err != nil {
			return err
		}
	}
	n, err := s.rest.WriteTo(s.file)
	s.Written += n
	return err
}

// Each calls f for every machine, starting with the highest key. Ties keep their original order.
func (s *ListSorter) Each(f func(m *wire.Machine, size int) error) error {
	slices.SortFunc(s.rows, func(a, b sortedRow) int { return cmp.Or(cmp.Compare(b.key, a.key), cmp.Compare(a.start, b.start)) })
	var m wire.Machine
	for _, row := range s.rows {
		b := make([]byte, row.end-row.start)
		if row.start >= s.Written {
			copy(b, s.rest.Bytes()[row.start-s.Written:])
		} else if _, err := s.file.ReadAt(b, row.start); err != nil {
			return fmt.Errorf("cannot sort the list: %w", err)
		}
		if err := quickjson.Decode(b, &m); err != nil {
			return err
		}
		if err := f(&m, len(b)); err != nil {
			return err
		}
	}
	return nil
}

func (s *ListSorter) Close() {
	if s.file != nil {
		s.file.Close()
	}
}
