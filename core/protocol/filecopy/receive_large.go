package filecopy

import (
	"bytes"
	"crypto/sha256"
	"io"
	"os"

	"fleet.example/fleet/core/protocol/wire"
)

const (
	// aheadBlocks limits how many out-of-order block ranges the receiver tracks for one file.
	aheadBlocks = 4096
	// worthKeeping is the minimum size, in bytes, at which a partial file is kept so that a retry can resume
	// it.
	worthKeeping = 1 << 20
	// lanesFrom is the minimum file size, in bytes, for which extra connections speed up a copy.
	lanesFrom = 4 << 20
	page      = 4 << 10
	// writeAtOnce is how many bytes one system call writes. Linux serves a write of this size from its
	// per-CPU list of free pages. A larger write needs contiguous memory, which has often been idle for a
	// long time. In a virtual machine, the hypervisor may first have to map that memory again, which takes
	// several times as long as the copy itself.
	writeAtOnce = 32 << 10
)

// inFile is a large file that is being received.
type inFile struct {
	largeFrame
	dir      *inDir
	to       string // the final name
	tmp      string // the temporary name
	inPlace  bool   // the file is the existing one, and there is no temporary file
	file     *os.File
	lock     *os.File        // a second descriptor of a partial file, which keeps it locked until it is renamed or removed
	count    int64           // number of blocks
	there    int64           // number of blocks already on disk from an earlier attempt
	existing int64           // number of blocks of a file that is written in place, including those beyond its new size
	hashed   int64           // hashes were sent for all existing blocks below this index
	next     int64           // all blocks below this index are finished
	ahead    map[int64]int64 // finished ranges beyond `next`: first block → count
	written  int64           // bytes that this attempt has written
	kept     int64           // bytes that an earlier attempt had written
	busy     int             // number of blocks that are being written now
	ended    bool            // the sender has sent End or Drop
	bad      error           // why the file cannot be written
	dropped  bool            // the sender has sent Drop, or the file failed
}

// large handles a Large frame.
func (r *Receiver) large(p []byte) error {
	f, err := parseLarge(p)
	if err != nil {
		return err
	}

	d, name, err := r.parent(f.dir, f.name)
	if err == nil {
		err = r.notFile(d)
	}
	if err != nil {
		return err
	}

	r.mu.Lock()
	bad := f.id != r.lastFile+1 || len(r.files) >= maxFiles
	r.lastFile = f.id
	r.mu.Unlock()

	if bad {
		return malformed("file %d is out of order, or too many files are open", f.id)
	}
	if d.fd == nil {
		return r.verdict(f.id, Refused, 0)
	}

	old, err := replaceable(d.fd, name)
	if err == nil {
		err = r.names.admit(d, name)
	}

	in := &inFile{largeFrame: f, dir: d, to: name, count: blocks(f.size), ahead: map[int64]int64{}}
	switch {
	case err != nil:
	case r.o.InPlace && old != nil:
		err = in.openExisting()
	default:
		err = in.open()
	}
	if err != nil {
		if err := r.verdict(f.id, Refused, 0); err != nil {
			return err
		}
		return r.failInTurn(d, name, r.suggestInPlace(d, name, err))
	}

	r.mu.Lock()
	r.files[f.id] = in
	d.left++
	want := !r.wanted && f.size >= lanesFrom && r.o.WantsLanes != nil
	r.wanted = r.wanted || want
	r.mu.Unlock()

	if want {
		r.o.WantsLanes()
	}

	return r.verdict(f.id, Send, in.there)
}

// oldBlocks returns how many blocks may contain earlier data, which a hole must overwrite.
func (f *inFile) oldBlocks() int64 { return max(f.there, f.existing) }

// verdict answers a Large frame.
func (r *Receiver) verdict(id uint32, v byte, there int64) error {
	return r.main.put(func(b []byte) []byte { return appendGo(b, id, v, there) })
}

// length returns the size of a block in bytes.
func (f *largeFrame) length(index int64) int {
	return int(min(BlockSize, f.size-index*BlockSize))
}

// file returns the open file with this number. The caller holds r.mu.
func (r *Receiver) file(id uint32) (*inFile, error) {
	f := r.files[id]
	if f == nil || f.ended {
		return nil, malformed("file %d is not open", id)
	}
	return f, nil
}

// ask handles an Ask frame: it sends the hashes of blocks that an earlier attempt wrote.
func (r *Receiver) ask(p []byte) error {
	id, first, _, err := parseRange(Ask, p)
	if err != nil {
		return err
	}

	r.mu.Lock()
	f, err := r.file(id)
	if err == nil && first >= f.there {
		err = malformed("block %d does not exist", first)
	}
	r.mu.Unlock()
	if err != nil {
		return err
	}

	buf, block := make([]byte, 0, haveAtOnce*hashLen), make([]byte, BlockSize)
	upTo := min(first+haveAtOnce, f.there)
	for i := first; i < upTo; i++ {
		b := block[:f.length(i)]
		n, err := f.file.ReadAt(b, i*BlockSize)
		if err != nil && err != io.EOF {
			n = 0
		}
		clear(b[n:])
		sum := sha256.Sum256(b)
		buf = append(buf, sum[:]...)
	}

	r.mu.Lock()
	f.hashed = max(f.hashed, upTo)
	r.mu.Unlock()

	for at := first; at < upTo; {
		n := min(upTo-at, (MaxPayload-64)/hashLen)
		part := buf[(at-first)*hashLen : (at-first+n)*hashLen]
		if err := r.main.put(func(b []byte) []byte { return appendHave(b, id, at, part) }); err != nil {
			return err
		}
		at += n
	}

	return nil
}

// blockJob is a block that must be written.
type blockJob struct {
	f     *inFile
	index int64
	sum   [hashLen]byte
	holes bool   // all-zero pages need not be written
	data  []byte // the content of the block; a subslice of `frame`
	frame []byte // the payload of the Block frame
}

// expect parses and checks a Block frame. If the block belongs to a file that has already failed, the returned
// job is empty.
func (r *Receiver) expect(p []byte) (j blockJob, err error) {
	fl := fields{p: p}
	id, index, sum, data := fl.u32(), fl.count(), fl.hash(), fl.rest()
	if err := fl.end(); err != nil {
		return j, err
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	f := r.files[id]
	// Ignore blocks of a failed file. The sender may not have heard of the failure yet.
	if r.fatal != nil || (f == nil && id <= r.lastFile) || (f != nil && (f.bad != nil || f.dropped)) {
		return j, nil
	}
	if f == nil || index >= f.count || len(data) != f.length(index) {
		return j, malformed("unexpected block %d of file %d with %d bytes", index, id, len(data))
	}

	f.busy++
	r.writing++
	return blockJob{f: f, index: index, sum: sum, holes: f.sparse && index >= f.oldBlocks(), data: data, frame: p}, nil
}

// block handles a Block frame from an additional connection. It writes the block at once.
func (r *Receiver) block(p []byte) error {
	j, err := r.expect(p)
	if err != nil || j.f == nil {
		return err
	}
	return r.write(j)
}

const (
	// blockWriters is the number of goroutines that verify and write the blocks of the main lane
	// while further blocks arrive. A second goroutine would not help: a file system handles only
	// one write to a file at a time, and the waiting goroutine would waste processor time.
	blockWriters = 1
	// blocksAhead is how many blocks can wait for the writer.
	blocksAhead = 2
)

// later queues a Block frame from the main connection for a writer goroutine, which takes ownership of the
// frame's buffer.
func (r *Receiver) later(p []byte) error {
	j, err := r.expect(p)
	if err != nil || j.f == nil {
		return err
	}

	if r.blocks == nil {
		r.blocks = make(chan blockJob, blocksAhead)
		r.frames = make(chan []byte, blocksAhead+blockWriters+1)
		for range blocksAhead + blockWriters + 1 {
			r.frames <- nil
		}

		for range blockWriters {
			r.wg.Go(func() {
				for j := range r.blocks {
					err := r.write(j)
					r.frames <- j.frame
					if err != nil {
						r.lost(err)
					}
				}
			})
		}
	}

	r.main.swap((<-r.frames)[:0])
	r.blocks <- j
	return nil
}

// write verifies and writes a block. It returns an error only if the whole copy must end.
func (r *Receiver) write(j blockJob) error {
	f := j.f
	defer func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.writing--
		r.workDone.Broadcast()
	}()
	var err error
	if r.o.Sum.of(j.data) != j.sum {
		err = wire.Refuse(wire.CodeDamaged, "%s: the content was damaged during the transfer", pathOf(f.dir, f.to))
	} else {
		err = f.write(j.index, j.data, j.holes)
	}

	r.mu.Lock()
	f.busy--
	if err != nil && f.bad == nil {
		f.bad = err
	}
	if err == nil {
		f.written += int64(len(j.data))
		r.bytes += int64(len(j.data))
		err = f.done(j.index, 1)
	} else if !wire.DiskFull(err) {
		err = nil // only this file fails
	} else {
		err = refusal(err, pathOf(f.dir, f.to))
	}

	canFinalize := f.canFinalize(r)
	r.mu.Unlock()
	if err == nil && canFinalize {
		err = r.finalize(f)
	}
	if err != nil {
		return err
	}

	return r.ack()
}

// write writes one block. If the source file is sparse, all-zero pages are skipped to keep the copy sparse. A
// block that may hold data from an earlier attempt is always written in full.
func (f *inFile) write(index int64, data []byte, holes bool) error {
	at := index * BlockSize
	for len(data) > 0 {
		n := min(writeAtOnce, len(data))
		if holes {
			for n = 0; n < min(writeAtOnce, len(data)) && !isZero(data[n:min(n+page, len(data))]); {
				n = min(n+page, len(data))
			}
		}

		if n > 0 {
			if _, err := f.file.WriteAt(data[:n], at); err != nil {
				return err
			}
		} else {
			n = min(page, len(data))
		}
		data, at = data[n:], at+int64(n)
	}

	return nil
}

var zeros [BlockSize]byte

func isZero(b []byte) bool { return bytes.Equal(b, zeros[:len(b)]) }

// done marks a range of blocks as finished. The caller holds Receiver.mu.
func (f *inFile) done(first, count int64) error {
	if _, twice := f.ahead[first]; twice || first < f.next {
		return malformed("block %d arrived twice", first)
	}

	if first != f.next {
		if f.ahead[first] = count; len(f.ahead) > aheadBlocks {
			return malformed("block %d is missing", f.next)
		}
		return nil
	}

	for more := true; more; {
		f.next += count
		if count, more = f.ahead[f.next]; more {
			delete(f.ahead, f.next)
		}
	}

	return nil
}

// span handles Keep and Hole frames. Both describe a range of blocks without carrying its content.
func (r *Receiver) span(t Type, p []byte) error {
	id, first, count, err := parseRange(t, p)
	if err != nil {
		return err
	}

	r.mu.Lock()
	f, err := r.file(id)
	switch {
	case err != nil:
	case count == 0 || first >= f.count || count > f.count-first:
		err = malformed("a range of %d blocks starting at block %d is empty or goes past the end of file %d", count, first, id)
	case t == Keep && first+count > f.hashed:
		err = malformed("the sender skipped block %d as unchanged before it had received the hash of that block", first)
	}
	if err != nil || f.bad != nil {
		r.mu.Unlock()
		return err
	}

	there := f.oldBlocks()
	r.mu.Unlock()

	if t == Hole { // an earlier attempt may have left data in these blocks, so overwrite it with zeros
		block := make([]byte, BlockSize)
		for i := first; i < min(first+count, there); i++ {
			b := block[:f.length(i)]
			n, err := f.file.ReadAt(b, i*BlockSize)
			if (err == nil || err == io.EOF) && isZero(b[:n]) {
				continue
			}
			if _, err := f.file.WriteAt(zeros[:len(b)], i*BlockSize); err != nil {
				return r.spoil(f, err)
			}
		}
	}

	size := min((first+count)*BlockSize, f.size) - first*BlockSize
	r.mu.Lock()
	if t == Keep {
		f.kept += size
	}
	r.bytes += size
	err = f.done(first, count)
	canFinalize := f.canFinalize(r)
	r.mu.Unlock()
	if err == nil && canFinalize {
		err = r.finalize(f)
	}
	if err != nil {
		return err
	}

	return r.ack()
}

// spoil marks a file as failed. It returns an error only if the disk is full.
func (r *Receiver) spoil(f *inFile, err error) error {
	if wire.DiskFull(err) {
		return refusal(err, pathOf(f.dir, f.to))
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	f.bad = err
	return nil
}

// ended handles End and Drop frames. Some of the file's blocks may arrive later, over other connections.
func (r *Receiver) ended(t Type, p []byte) error {
	id, err := parseID(p)
	if err != nil {
		return err
	}

	r.mu.Lock()
	f, err := r.file(id)
	r.mu.Unlock()
	if err == nil {
		err = r.awaitTurn(f.dir)
	}
	if err != nil {
		return err
	}

	r.mu.Lock()
	f.ended = true
	f.dropped = f.dropped || t == Drop
	canFinalize := f.canFinalize(r)
	r.mu.Unlock()

	if canFinalize {
		return r.finalize(f)
	}

	return nil
}

// canFinalize reports whether a file is complete or has failed. If it returns true, the caller must
// call finalize. The caller holds r.mu.
func (f *inFile) canFinalize(r *Receiver) bool {
	return r.files[f.id] == f && f.ended && f.busy == 0 && (f.next == f.count || f.bad != nil || f.dropped)
}

// finalize gives a complete file its final name, or closes a failed one.
func (r *Receiver) finalize(f *inFile) error {
	err := f.bad
	if err == nil && !f.dropped {
		err = f.place()
	}
	if err != nil || f.dropped {
		f.dropped = true
		f.leave()
		err = r.suggestInPlace(f.dir, f.to, err)
	}
	if err != nil {
		err = r.fail(pathOf(f.dir, f.to), err)
	}

	if !f.dropped || (f.inPlace && f.written > 0) {
		r.wrote(f.dir, f.to)
	}

	r.mu.Lock()
	delete(r.files, f.id)
	if !f.dropped {
		r.result.Files++
		r.result.Bytes += f.size
		r.result.Kept += f.kept
		r.checkpoints.dirtied.Add(f.written)
	}
	d := f.dir
	ready := r.leaves(d)
	r.mu.Unlock()
	if err != nil {
		return err
	}

	if ready {
		return r.closeDir(d)
	}

	return nil
}

// place gives a complete file its final name.
func (f *inFile) place() error {
	if err := f.file.Truncate(f.size); err != nil { // extends the file if it ends in a hole
		return err
	}
	if f.inPlace {
		return finishInPlace(f.dir.fd, f.file, f.to, f.mtime)
	}

	old, err := replaceable(f.dir.fd, f.to)
	if err != nil {
		return err
	}

	if err := place(f.dir.fd, f.file, f.tmp, f.to, f.mode, f.mtime, old, nil); err != nil {
		return err
	}

	f.lock.Close()
	return nil
}
