package server

import (
	"errors"
	"io"
	"os"
	"sync"
)

// spool presents a resumable upload to the store as one object. The store makes its own copy but counts the bytes only
// once, so at most one upload may be on the disk twice. A spool therefore receives the whole object first, waits for its
// turn, and empties its file as soon as the store has read it. The caller must call endTurn.
type spool struct {
	file    *os.File
	size    int64        // of the whole object
	receive func() error // appends the rest to the file; it is not called if the store refuses the object
	turn    *sync.Mutex

	offset  int64
	hasTurn bool
	isSpent bool // the upload cannot resume from the file
}

func (s *spool) Read(p []byte) (int, error) {
	if s.offset == s.size {
		return 0, io.EOF
	}

	if !s.hasTurn {
		err := s.receive()
		s.isSpent = !errors.Is(err, errCutOff)
		if err != nil {
			return 0, err
		}
		s.turn.Lock()
		s.hasTurn = true
	}

	n, err := s.file.ReadAt(p[:min(int64(len(p)), s.size-s.offset)], s.offset)
	s.offset += int64(n)
	if s.offset == s.size {
		err = s.file.Truncate(0)
		s.endTurn()
	}

	return n, err
}

func (s *spool) endTurn() {
	if s.hasTurn {
		s.hasTurn = false
		s.turn.Unlock()
	}
}
