package server

import (
	"math"
	"strings"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/system/diskspace"
)

const (
	// maxHeadroom limits the free space that files leave for other programs on the disk, such as the plane.
	maxHeadroom = 256 << 20
	// shareDivisor says which part of the configured limit one limited key may fill.
	shareDivisor = 4
)

// diskFree returns the bytes that a directory's disk has left.
func diskFree(dir string) (free int64, known bool) {
	disk, _ := diskspace.Of(dir)
	return disk.FreeBytes, disk.TotalBytes > 0
}

// capacity returns the bytes that the depot has stored, plus those that its disk has left. Other programs change it.
func (s *store) capacity() int64 {
	free, known := s.diskFree(s.slots)
	if !known {
		return math.MaxInt64
	}
	unwritten := max(s.arriving.Load()-s.spooled.Load(), 0)
	return s.used.Load() - unwritten + free
}

// limits says how full the depot and a limited key's share can be with an object in them, in bytes.
type limits struct{ depot, share int64 }

// forFiles returns the part of a limit that files can use. The last tenth is for output.
func forFiles(limit int64) int64 { return limit - limit/10 }

func headroom(capacity int64) int64 { return min(capacity/10, maxHeadroom) }

func (s *store) outputLimits() limits {
	capacity := s.capacity()
	return limits{
		depot: min(s.limit, capacity-headroom(capacity)/2),
		share: min(s.limit/shareDivisor, capacity/2),
	}
}

func (s *store) filesLimits() limits {
	capacity := s.capacity()
	return limits{
		depot: min(forFiles(s.limit), capacity-headroom(capacity)),
		share: min(forFiles(s.limit)/shareDivisor, forFiles(capacity/2)),
	}
}

func (s *store) limitsInSlot(object string) limits {
	if strings.HasPrefix(object, depot.Output) {
		return s.outputLimits()
	}
	return s.filesLimits()
}

// limitsOnShelf lets a small batch record use the headroom, because the commands that free space write one too.
func (s *store) limitsOnShelf(name string, size int64) limits {
	l := s.filesLimits()
	if strings.HasPrefix(name, depot.ShelfRecords) && size <= maxFromReserve {
		l.depot = forFiles(s.limit)
	}
	return l
}

func (s *store) usage() depot.Space {
	return depot.Space{
		UsedBytes:       s.used.Load(),
		LimitBytes:      max(min(s.limit, s.capacity()), 1),
		FilesLimitBytes: s.filesLimits().depot,
	}
}

// shareOf describes the share of a limited key that uses this many bytes.
func (s *store) shareOf(fingerprint string, used int64) depot.Share {
	space := depot.Space{UsedBytes: used, LimitBytes: s.limit / shareDivisor, FilesLimitBytes: s.filesLimits().share}
	share := depot.Share{Key: fingerprint, Space: space}
	if limit := s.outputLimits().share; limit < space.LimitBytes {
		share.DiskLimitBytes = max(limit, 1)
	}
	return share
}
