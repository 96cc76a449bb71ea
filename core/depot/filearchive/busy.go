package filearchive

import (
	"bytes"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"os"
	"time"
)

const maxReads = 4 // of a file that changes meanwhile

var (
	errBusy = errors.New("it keeps changing while it is read; instead, fetch a snapshot that the order's command makes, as with: " +
		snapshotCommand)
	errPostponed = errors.New("the archive is full")
)

// addSteady packs a file and its companions as they were at one moment, or leaves all of them out.
func (p *Packer) addSteady(f source, mayCut bool) error {
	if p.Rewind == nil {
		return p.addFile(f, mayCut)
	}

	for reads := 1; ; reads++ {
		if err := p.out.Flush(); err != nil {
			return err
		}
		before, offset := p.usage, p.written.count
		cause := p.addWithCompanions(f, mayCut)
		if cause != errBusy && cause != errPostponed {
			return cause
		}

		p.usage = before
		if err := p.rewind(offset); err != nil || cause == errPostponed {
			return err
		} else if reads == maxReads {
			return p.RecordFailure(fmt.Errorf("%s: %w", f.path, errBusy))
		}
		time.Sleep(time.Duration(reads) * 50 * time.Millisecond)
	}
}

func (p *Packer) rewind(offset int64) error {
	if err := p.out.Flush(); err != nil || offset == p.written.count {
		return err
	}
	p.written.count = offset
	return p.Rewind(offset)
}

func isSameState(a, b fs.FileInfo) bool {
	return a.Size() == b.Size() && a.ModTime().Equal(b.ModTime())
}

// isFresh reports whether another write might leave a file's time unchanged.
func isFresh(info fs.FileInfo) bool { return time.Since(info.ModTime()).Abs() <= timeResolution }

// wasRewritten reports whether a file may never have begun with the bytes that were read. As in package filecopy, a log that
// grows is read a second time. digest has those bytes, and has them again if the result is false.
func (p *Packer) wasRewritten(file *os.File, before fs.FileInfo, size int64, digest hash.Hash) bool {
	now, err := file.Stat()
	if err != nil || (isSameState(before, now) && !isFresh(now)) {
		return false
	} else if !isSameState(before, now) && now.Size() <= before.Size() {
		return true
	}

	first := digest.Sum(nil)
	digest.Reset()
	n, err := io.CopyBuffer(digest, io.NewSectionReader(file, 0, size), p.buffer[:])
	return err != nil || n != size || !bytes.Equal(digest.Sum(nil), first)
}

type countingWriter struct {
	io.Writer
	count int64
}

func (w *countingWriter) Write(p []byte) (int, error) {
	w.count += int64(len(p))
	return w.Writer.Write(p)
}
