package outputspool

import (
	"errors"
	"io/fs"
	"os"
)

// Reopen is like Create, but continues the spool in dir if there is one. Its former writer must be gone.
//
// A power cut can shorten any segment. Reopen deletes the output up to the last such gap, and continues after the last
// complete record in a new segment.
func Reopen(dir string, limit int64, drop bool) (*Spool, error) {
	stored, err := Open(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return Create(dir, limit, drop)
	}
	if err != nil {
		return nil, err
	}

	s := newSpool(dir, limit, drop)
	s.endOffset = stored.State().EndOffset
	for _, g := range stored.segs {
		path := s.path(g.startOffset)
		end, err := scanSegmentEnd(path, g.startOffset)
		if err != nil {
			return nil, err
		}

		info, err := os.Stat(path)
		if err != nil {
			return nil, err
		}

		g.fileSize = info.Size()
		s.segs = append(s.segs, g)
		for end != g.endOffset && len(s.segs) > 0 {
			s.dropOldest()
		}
	}

	if last := len(s.segs) - 1; last >= 0 && s.segs[last].startOffset == s.endOffset { // the next write creates this file again
		s.segs = s.segs[:last]
	}

	return s, nil
}
