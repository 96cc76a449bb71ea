package filecopy

import (
	"bytes"
	"crypto/sha256"
	"io"
	"os"

	"fleet.example/fleet/core/protocol/wire"
)

const (
	// maxAheadRanges limits how many out-of-order block ranges the receiver tracks for one file.
	maxAheadRanges = 4096
	// minPartialSize is the minimum size, in bytes, at which a partial file is kept so that a retry can resume
	// it.
	minPartialSize = 1 << 20
	// minSizeForLanes is the minimum file size, in bytes, for which extra connections speed up a copy.
	minSizeForLanes = 4 << 20
	pageSize        = 4 << 10
	// writeChunkSize is how many bytes one system call writes. Linux serves a write of this size from its
	// per-CPU list of free pages. A larger write needs contiguous memory, which has often been idle for a
	// long time. In a virtual machine, the hypervisor may first have to map that memory again, which takes
	// several times as long as the copy itself.
	writeChunkSize = 32 << 10
)

// inFile is a large file that is being received.
type inFile struct {
	largeFrame
	dir            *inDir
	finalName      string // the final name
	tmpName        string // the temporary name
	inPlace        bool   // the file is the existing one, and there is no temporary file
	file           *os.File
	lock           *os.File        // a second descriptor of a partial file, which keeps it locked until it is renamed or removed
	blockCount     int64           // number of blocks
	existingBlocks int64           // number of blocks already on disk from an earlier attempt
	inPlaceBlocks  int64           // number of blocks of a file that is written in place, including those beyond its new size
	hashedUpTo     int64           // hashes were sent for all existing blocks below this index
	nextBlock      int64           // all blocks below this index are finished
	aheadRanges    map[int64]int64 // finished ranges beyond nextBlock: first block → count
	writtenBytes   int64           // bytes that this attempt has written
	keptBytes      int64           // bytes that an earlier attempt had written
	blocksWriting  int             // number of blocks that are being written now
	senderDone     bool            // the sender has sent End or Drop
	err            error           // why the file cannot be written
	dropped        bool            // the sender has sent Drop, or the file failed
}

// handleLarge handles a Large frame.
func (r *Receiver) handleLarge(p []byte) error {
	f, err := parseLarge(p)
	if err != nil {
		return err
	}

	d, name, err := r.resolveParent(f.dir, f.name)
	if err == nil {
		err = r.checkFileAllowed(d)
	}
	if err != nil {
		return err
	}

	r.mu.Lock()
	bad := f.id != r.lastFileID+1 || len(r.files) >= maxFiles
	r.lastFileID = f.id
	r.mu.Unlock()

	if bad {
		return malformed("file %d is out of order, or too many files are open", f.id)
	}
	if d.fd == nil {
		return r.sendVerdict(f.id, VerdictRefused, 0)
	}

	old, err := statReplaceable(d.fd, name)
	if err == nil {
		err = r.caseGuard.checkAndAdd(d, name)
	}

	in := &inFile{largeFrame: f, dir: d, finalName: name, blockCount: blockCount(f.size), aheadRanges: map[int64]int64{}}
	switch {
	case err != nil:
	case r.opts.InPlace && old != nil:
		err = in.openForOverwrite()
	default:
		err = in.open()
	}
	if err != nil {
		if err := r.sendVerdict(f.id, VerdictRefused, 0); err != nil {
			return err
		}
		return r.failInTurn(d, name, r.suggestInPlace(d, name, err))
	}

	r.mu.Lock()
	r.files[f.id] = in
	d.pendingEntries++
	want := !r.lanesRequested && f.size >= minSizeForLanes && r.opts.OnLanesWanted != nil
	r.lanesRequested = r.lanesRequested || want
	r.mu.Unlock()

	if want {
		r.opts.OnLanesWanted()
	}

	return r.sendVerdict(f.id, VerdictSend, in.existingBlocks)
}

// oldBlocks returns how many blocks may contain earlier data, which a hole must overwrite.
func (f *inFile) oldBlocks() int64 { return max(f.existingBlocks, f.inPlaceBlocks) }

// sendVerdict answers a Large frame.
func (r *Receiver) sendVerdict(id uint32, v byte, existingBlocks int64) error {
	return r.mainLane.putFrame(func(b []byte) []byte { return appendGo(b, id, v, existingBlocks) })
}

// blockLen returns the size of a block in bytes.
func (f *largeFrame) blockLen(index int64) int {
	return int(min(BlockSize, f.size-index*BlockSize))
}

// fileByID returns the open file with this number. The caller holds r.mu.
func (r *Receiver) fileByID(id uint32) (*inFile, error) {
	f := r.files[id]
	if f == nil || f.senderDone {
		return nil, malformed("file %d is not open", id)
	}
	return f, nil
}

// handleAsk handles an Ask frame: it sends the hashes of blocks that an earlier attempt wrote.
func (r *Receiver) handleAsk(p []byte) error {
	id, first, _, err := parseRange(Ask, p)
	if err != nil {
		return err
	}

	r.mu.Lock()
	f, err := r.fileByID(id)
	if err == nil && first >= f.existingBlocks {
		err = malformed("block %d does not exist", first)
	}
	r.mu.Unlock()
	if err != nil {
		return err
	}

	buf, block := make([]byte, 0, maxHashesPerAsk*hashLen), make([]byte, BlockSize)
	upTo := min(first+maxHashesPerAsk, f.existingBlocks)
	for i := first; i < upTo; i++ {
		b := block[:f.blockLen(i)]
		n, err := f.file.ReadAt(b, i*BlockSize)
		if err != nil && err != io.EOF {
			n = 0
		}
		clear(b[n:])
		sum := sha256.Sum256(b)
		buf = append(buf, sum[:]...)
	}

	r.mu.Lock()
	f.hashedUpTo = max(f.hashedUpTo, upTo)
	r.mu.Unlock()

	for at := first; at < upTo; {
		n := min(upTo-at, (MaxPayload-64)/hashLen)
		part := buf[(at-first)*hashLen : (at-first+n)*hashLen]
		if err := r.mainLane.putFrame(func(b []byte) []byte { return appendHave(b, id, at, part) }); err != nil {
			return err
		}
		at += n
	}

	return nil
}

// blockJob is a block that must be written.
type blockJob struct {
	f         *inFile
	index     int64
	sum       [hashLen]byte
	skipZeros bool   // all-zero pages need not be written
	data      []byte // the content of the block; a subslice of `frame`
	frame     []byte // the payload of the Block frame
}

// parseBlock parses and checks a Block frame. If the block belongs to a file that has already failed, the returned
// job is empty.
func (r *Receiver) parseBlock(p []byte) (j blockJob, err error) {
	fl := fieldReader{p: p}
	id, index, sum, data := fl.u32(), fl.count(), fl.hash(), fl.rest()
	if err := fl.finish(); err != nil {
		return j, err
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	f := r.files[id]
	// Ignore blocks of a failed file. The sender may not have heard of the failure yet.
	if r.fatalErr != nil || (f == nil && id <= r.lastFileID) || (f != nil && (f.err != nil || f.dropped)) {
		return j, nil
	}
	if f == nil || index >= f.blockCount || len(data) != f.blockLen(index) {
		return j, malformed("unexpected block %d of file %d with %d bytes", index, id, len(data))
	}

	f.blocksWriting++
	r.blocksWriting++
	return blockJob{f: f, index: index, sum: sum, skipZeros: f.sparse && index >= f.oldBlocks(), data: data, frame: p}, nil
}

// handleBlock handles a Block frame from an additional connection. It writes the block at once.
func (r *Receiver) handleBlock(p []byte) error {
	j, err := r.parseBlock(p)
	if err != nil || j.f == nil {
		return err
	}
	return r.writeBlock(j)
}

const (
	// blockWriters is the number of goroutines that verify and write the blocks of the main lane
	// while further blocks arrive. A second goroutine would not help: a file system handles only
	// one write to a file at a time, and the waiting goroutine would waste processor time.
	blockWriters = 1
	// maxQueuedBlocks is how many blocks can wait for the writer.
	maxQueuedBlocks = 2
)

// queueBlock queues a Block frame from the main connection for a writer goroutine, which takes ownership of the
// frame's buffer.
func (r *Receiver) queueBlock(p []byte) error {
	j, err := r.parseBlock(p)
	if err != nil || j.f == nil {
		return err
	}

	if r.blocks == nil {
		r.blocks = make(chan blockJob, maxQueuedBlocks)
		r.freeBuffers = make(chan []byte, maxQueuedBlocks+blockWriters+1)
		for range maxQueuedBlocks + blockWriters + 1 {
			r.freeBuffers <- nil
		}

		for range blockWriters {
			r.wg.Go(func() {
				for j := range r.blocks {
					err := r.writeBlock(j)
					r.freeBuffers <- j.frame
					if err != nil {
						r.abortUnlessComplete(err)
					}
				}
			})
		}
	}

	r.mainLane.swapBuffer((<-r.freeBuffers)[:0])
	r.blocks <- j
	return nil
}

// writeBlock verifies and writes a block. It returns an error only if the whole copy must end.
func (r *Receiver) writeBlock(j blockJob) error {
	f := j.f
	defer func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.blocksWriting--
		r.workDone.Broadcast()
	}()
	var err error
	if r.opts.Sum.compute(j.data) != j.sum {
		err = wire.NewRefusal(wire.CodeDamaged, "%s: the content was damaged during the transfer", pathOf(f.dir, f.finalName))
	} else {
		err = f.writeBlock(j.index, j.data, j.skipZeros)
	}

	r.mu.Lock()
	f.blocksWriting--
	if err != nil && f.err == nil {
		f.err = err
	}
	if err == nil {
		f.writtenBytes += int64(len(j.data))
		r.bytesWritten += int64(len(j.data))
		err = f.markDone(j.index, 1)
	} else if !wire.IsDiskFull(err) {
		err = nil // only this file fails
	} else {
		err = newRefusal(err, pathOf(f.dir, f.finalName))
	}

	canFinalize := f.canFinalize(r)
	r.mu.Unlock()
	if err == nil && canFinalize {
		err = r.finalize(f)
	}
	if err != nil {
		return err
	}

	return r.reportProgress()
}

// writeBlock writes one block. If the source file is sparse, all-zero pages are skipped to keep the copy sparse. A
// block that may hold data from an earlier attempt is always written in full.
func (f *inFile) writeBlock(index int64, data []byte, holes bool) error {
	at := index * BlockSize
	for len(data) > 0 {
		n := min(writeChunkSize, len(data))
		if holes {
			for n = 0; n < min(writeChunkSize, len(data)) && !isZero(data[n:min(n+pageSize, len(data))]); {
				n = min(n+pageSize, len(data))
			}
		}

		if n > 0 {
			if _, err := f.file.WriteAt(data[:n], at); err != nil {
				return err
			}
		} else {
			n = min(pageSize, len(data))
		}
		data, at = data[n:], at+int64(n)
	}

	return nil
}

var zeros [BlockSize]byte

func isZero(b []byte) bool { return bytes.Equal(b, zeros[:len(b)]) }

// markDone marks a range of blocks as finished. The caller holds Receiver.mu.
func (f *inFile) markDone(first, count int64) error {
	if _, twice := f.aheadRanges[first]; twice || first < f.nextBlock {
		return malformed("block %d arrived twice", first)
	}

	if first != f.nextBlock {
		if f.aheadRanges[first] = count; len(f.aheadRanges) > maxAheadRanges {
			return malformed("block %d is missing", f.nextBlock)
		}
		return nil
	}

	for more := true; more; {
		f.nextBlock += count
		if count, more = f.aheadRanges[f.nextBlock]; more {
			delete(f.aheadRanges, f.nextBlock)
		}
	}

	return nil
}

// handleKeepOrHole handles Keep and Hole frames. Both describe a range of blocks without carrying its content.
func (r *Receiver) handleKeepOrHole(t FrameType, p []byte) error {
	id, first, count, err := parseRange(t, p)
	if err != nil {
		return err
	}

	r.mu.Lock()
	f, err := r.fileByID(id)
	switch {
	case err != nil:
	case count == 0 || first >= f.blockCount || count > f.blockCount-first:
		err = malformed("a range of %d blocks starting at block %d is empty or goes past the end of file %d", count, first, id)
	case t == Keep && first+count > f.hashedUpTo:
		err = malformed("the sender skipped block %d as unchanged before it had received the hash of that block", first)
	}
	if err != nil || f.err != nil {
		r.mu.Unlock()
		return err
	}

	existingBlocks := f.oldBlocks()
	r.mu.Unlock()

	if t == Hole { // an earlier attempt may have left data in these blocks, so overwrite it with zeros
		block := make([]byte, BlockSize)
		for i := first; i < min(first+count, existingBlocks); i++ {
			b := block[:f.blockLen(i)]
			n, err := f.file.ReadAt(b, i*BlockSize)
			if (err == nil || err == io.EOF) && isZero(b[:n]) {
				continue
			}
			if _, err := f.file.WriteAt(zeros[:len(b)], i*BlockSize); err != nil {
				return r.failFile(f, err)
			}
		}
	}

	size := min((first+count)*BlockSize, f.size) - first*BlockSize
	r.mu.Lock()
	if t == Keep {
		f.keptBytes += size
	}
	r.bytesWritten += size
	err = f.markDone(first, count)
	canFinalize := f.canFinalize(r)
	r.mu.Unlock()
	if err == nil && canFinalize {
		err = r.finalize(f)
	}
	if err != nil {
		return err
	}

	return r.reportProgress()
}

// failFile marks a file as failed. It returns an error only if the disk is full.
func (r *Receiver) failFile(f *inFile, err error) error {
	if wire.IsDiskFull(err) {
		return newRefusal(err, pathOf(f.dir, f.finalName))
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	f.err = err
	return nil
}

// handleEndOrDrop handles End and Drop frames. Some of the file's blocks may arrive later, over other connections.
func (r *Receiver) handleEndOrDrop(t FrameType, p []byte) error {
	id, err := parseID(p)
	if err != nil {
		return err
	}

	r.mu.Lock()
	f, err := r.fileByID(id)
	r.mu.Unlock()
	if err == nil {
		err = r.awaitTurn(f.dir)
	}
	if err != nil {
		return err
	}

	r.mu.Lock()
	f.senderDone = true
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
	return r.files[f.id] == f && f.senderDone && f.blocksWriting == 0 && (f.nextBlock == f.blockCount || f.err != nil || f.dropped)
}

// finalize gives a complete file its final name, or closes a failed one.
func (r *Receiver) finalize(f *inFile) error {
	err := f.err
	if err == nil && !f.dropped {
		err = f.commit()
	}
	if err != nil || f.dropped {
		f.dropped = true
		f.abandon()
		err = r.suggestInPlace(f.dir, f.finalName, err)
	}
	if err != nil {
		err = r.failEntry(pathOf(f.dir, f.finalName), err)
	}

	if !f.dropped || (f.inPlace && f.writtenBytes > 0) {
		r.recordWritten(f.dir, f.finalName)
	}

	r.mu.Lock()
	delete(r.files, f.id)
	if !f.dropped {
		r.result.Files++
		r.result.Bytes += f.size
		r.result.Kept += f.keptBytes
		r.checkpointer.dirtyBytes.Add(f.writtenBytes)
	}
	d := f.dir
	ready := r.finishEntry(d)
	r.mu.Unlock()
	if err != nil {
		return err
	}

	if ready {
		return r.closeDir(d)
	}

	return nil
}

// commit gives a complete file its final name.
func (f *inFile) commit() error {
	if err := f.file.Truncate(f.size); err != nil { // extends the file if it ends in a hole
		return err
	}
	if f.inPlace {
		return finishInPlace(f.dir.fd, f.file, f.finalName, f.mtime)
	}

	old, err := statReplaceable(f.dir.fd, f.finalName)
	if err != nil {
		return err
	}

	if err := renameIntoPlace(f.dir.fd, f.file, f.tmpName, f.finalName, f.mode, f.mtime, old, nil); err != nil {
		return err
	}

	f.lock.Close()
	return nil
}
