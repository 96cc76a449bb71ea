package server

import (
	"errors"
	"io"
	"os"
	"sync"
)

// spoolReader presents a resumable upload to the store as one object. The store makes its own copy but counts the bytes only
// once, so at most one upload may be on the disk twice. A spool therefore receives the whole object first, waits for its
// turn, and empties its file as soon as the store has read it. The caller must call releaseCopyMu.
type spoolReader struct {
	file        *os.File
	objectSize  int64        // of the whole object
	receiveRest func() error // appends the rest to the file; it is not called if the store refuses the object
	copyMu      *sync.Mutex

	readOffset    int64
	holdsCopyMu   bool
	isUnresumable bool // the upload cannot resume from the file
}

func (s *spoolReader) Read(p []byte) (int, error) {
	if s.readOffset == s.objectSize {
		return 0, io.EOF
	}

	if !s.holdsCopyMu {
		err := s.receiveRest()
		s.isUnresumable = !errors.Is(err, errCutOff)
		if err != nil {
			return 0, err
		}
		s.copyMu.Lock()
		s.holdsCopyMu = true
	}

	n, err := s.file.ReadAt(p[:min(int64(len(p)), s.objectSize-s.readOffset)], s.readOffset)
	s.readOffset += int64(n)
	if s.readOffset == s.objectSize {
		err = s.file.Truncate(0)
		s.releaseCopyMu()
	}

	return n, err
}

func (s *spoolReader) releaseCopyMu() {
	if s.holdsCopyMu {
		s.holdsCopyMu = false
		s.copyMu.Unlock()
	}
}
