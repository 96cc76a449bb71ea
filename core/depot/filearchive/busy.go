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

	"fleet.example/fleet/core/protocol/wire"
)

const maxReads = 4 // of a file that changes meanwhile

// snapshotCommand copies a busy database in one transaction, whereas .backup starts over after each write. VACUUM INTO refuses an
// existing file, and the timeout outlasts a writer's lock.
const snapshotCommand = `rm -f COPY && sqlite3 FILE '.timeout 60000' "VACUUM INTO 'COPY'"`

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

func (p *Packer) addWithCompanions(f source, mayCut bool) error {
	group := append([]source{f}, p.companionsOf(f)...)
	if len(group) == 1 && p.Held == nil {
		return p.addFile(f, mayCut)
	}

	before, _ := p.stat(f.path)
	isHeld := func(name string, info fs.FileInfo) bool {
		return p.Held != nil && info != nil && p.Held.Has(wire.HeldFileOf(name, info))
	}
	hasChanged := !isHeld(f.name, before)

	for _, member := range group {
		if !hasChanged { // otherwise the receiver keeps only the companions that the archive mentions
			if info, _ := p.stat(member.path); isHeld(member.name, info) {
				continue
			}
		}
		whole := p.wholeFiles
		err := p.addFile(member, mayCut)
		if err == errPostponed && p.postponed == nil {
			p.postponed = &f
		}
		mayContinue := err == errPostponed && mayCut
		if err != nil && !mayContinue {
			return err
		} else if p.wholeFiles == whole { // a companion waits if its database does
			break
		}
	}

	if len(group) > 1 && before != nil {
		if now, err := p.stat(f.path); err != nil || !isSameState(before, now) {
			return errBusy
		}
	}
	return nil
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
