package outputspool

import (
	"errors"
	"io/fs"
	"os"
	"slices"
)

// A person who is repairing a full or read-only disk needs to see command output. A spool that must not lose
// output therefore keeps new output in memory when a write fails.
//
// The segments in memory are always the newest ones. They are saved, the oldest first, before any
// later output goes to the disk, so the files never have a gap. A segment in memory only grows at its
// end, so a cursor can read its earlier content without the mutex.

// memorySegment is the size, in bytes, at which an in-memory segment is full and a new one begins.
const memorySegment = 64 << 10

// inMemory returns the segments that have not been written to disk yet.
func (s *Spool) inMemory() []segment {
	i := len(s.segs)
	for i > 0 && s.segs[i-1].memory != nil {
		i--
	}
	return s.segs[i:]
}

// keepInMemory appends a record to the segments in memory. Their total size is limited to slightly more than
// the amount that a client receives between two acknowledgements. At this limit, keepInMemory deletes
// acknowledged output. It returns false if that does not make room.
func (s *Spool) keepInMemory(rec []byte) bool {
	for m := s.inMemory(); len(m) > 0 && s.end-m[0].start > s.AckInterval()+4*memorySegment; m = s.inMemory() {
		if s.needsOldest() {
			return false
		}
		s.dropOldest()
	}

	if m := s.inMemory(); len(m) == 0 || m[len(m)-1].disk >= memorySegment {
		s.closeFile()
		s.segs = append(s.segs, segment{start: s.end})
	}

	s.end += int64(len(rec) - headerLen)
	g := &s.segs[len(s.segs)-1]
	g.memory = append(g.memory, rec...)
	g.disk, g.end = int64(len(g.memory)), s.end
	return true
}

// save moves the segments in memory to files.
func (s *Spool) save() error {
	s.stale = slices.DeleteFunc(s.stale, remove)
	m := s.inMemory()
	for i := range m {
		if err := os.WriteFile(s.path(m[i].start), m[i].memory, 0o600); err != nil {
			os.Remove(s.path(m[i].start))
			return err
		}
		m[i].memory = nil
	}
	return nil
}

// Save writes the in-memory output to disk, where Open can find it. To make room, Save deletes acknowledged output.
// Once Drop has been called, Save also deletes unacknowledged output if necessary, and so always succeeds.
func (s *Spool) Save() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for {
		err := s.save()
		if err == nil || (!s.drop && s.segs[0].end > s.acked) {
			return err
		}
		s.dropOldest()
	}
}

// remove removes a file, and reports whether the file is gone.
func remove(path string) bool {
	err := os.Remove(path)
	return err == nil || errors.Is(err, fs.ErrNotExist)
}
