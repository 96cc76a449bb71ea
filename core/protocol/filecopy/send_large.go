package filecopy

import (
	"bytes"
	"context"
	"crypto/sha256"
	"hash/maphash"
	"io"
	"math"
	"os"
	"sync"

	"golang.org/x/sys/unix"
)

// outFile is an open file to send: a named source, or a large file of a tree.
type outFile struct {
	largeFrame
	dir  *outDir // the parent directory; nil when copying a single file
	path string
	name string
	file *os.File
	st   *unix.Stat_t // from before the file was read
	// mainLaneFrom is the first block that must not overtake a Revise frame, and therefore uses the main lane.
	mainLaneFrom int64

	generated  *bytes.Reader // the content of a generated file; nil for other files
	sentDigest blockDigest   // of the blocks that were read

	query         *outQuery     // nil unless the copy skips existing files
	verdict       chan byte     // the receiver's answer
	hashesArrived chan struct{} // signals that all requested hashes have arrived

	// Sender.mu protects the fields below.
	answered       bool   // the receiver has answered
	existingBlocks int64  // number of blocks that the receiver has from an earlier attempt
	askedUpTo      int64  // end (exclusive) of the block range requested by the last Ask frame
	hashesFrom     int64  // index of the first block whose hash is in receiverHashes
	receiverHashes []byte // hashes of the receiver's blocks, one after the other
}

func (o *outFile) release() {
	if o.dir != nil {
		o.file.Close()
		o.dir.release()
	}
}

// send waits for the receiver's answer and sends the content.
func (o *outFile) send(s *Sender) error {
	defer func() { <-s.announceSem }()
	return s.sendAnnounced(o)
}

// sendUnannounced announces and sends a described file whose turn has come, which costs a round trip.
func (s *Sender) sendUnannounced(o *outFile) error {
	if err := s.announce(o); err != nil {
		return err
	}
	return s.sendAnnounced(o)
}

func (s *Sender) sendAnnounced(o *outFile) error {
	defer func() {
		s.mu.Lock()
		delete(s.openFiles, o.id)
		s.mu.Unlock()
	}()

	var verdict byte
	s.mainLane.flush()
	select {
	case verdict = <-o.verdict:
	case <-s.ctx.Done():
		return context.Cause(s.ctx)
	}

	if verdict != VerdictSend {
		s.awaitHash(o.query) // keeps the unanswered queries within maxQueries
		return nil
	}

	// The file's turn begins after these waits, which can be long.
	isSame := s.receiverHas(o)
	if !isSame && o.existingBlocks > 0 {
		if err := s.fetchHashes(s.ctx, o, 0); err != nil {
			return err
		}
	}

	changed, err := s.reviseFile(o)
	if err == nil && isSame && !changed {
		return s.mainLane.putFrame(func(b []byte) []byte { return appendRaw(appendID(b, Drop, o.id), Same, o.query.payload([]byte{1})) })
	}

	if err == nil {
		err = s.sendBlocks(o)
	}
	if err == nil {
		err = s.verifySent(o)
	}
	if err == nil {
		return s.mainLane.putFrame(func(b []byte) []byte { return appendID(b, End, o.id) })
	}
	if s.ctx.Err() != nil {
		return context.Cause(s.ctx)
	}

	if err := s.mainLane.putFrame(func(b []byte) []byte { return appendID(b, Drop, o.id) }); err != nil {
		return err
	}

	return s.reportSkipped(o.path, err)
}

// sendBlocks sends the blocks of a file over all lanes.
func (s *Sender) sendBlocks(o *outFile) error {
	ctx, cancel := context.WithCancelCause(s.ctx)
	defer cancel(nil)

	jobs := make(chan outBlock)
	var workers sync.WaitGroup
	n := 0

	grow := func() {
		s.mu.Lock()
		want := 2 + 2*(len(s.lanes)-1)
		s.mu.Unlock()

		for ; n < want; n++ {
			workers.Go(func() {
				buf := make([]byte, BlockSize)
				for j := range jobs {
					if ctx.Err() != nil {
						continue
					}
					if err := s.sendBlock(o, j, buf); err != nil {
						cancel(err)
					}
				}
			})
		}
	}

	err := s.forEachSpan(o, func(hole bool, first, count int64) error {
		if hole {
			return s.mainLane.putFrame(func(b []byte) []byte { return appendRange(b, Hole, o.id, first, count) })
		}

		for i := first; i < first+count; i++ {
			j := outBlock{index: i}
			if i < o.existingBlocks {
				if err := s.fetchHashes(ctx, o, i); err != nil {
					return err
				}
				copy(j.receiverHash[:], o.receiverHashes[(i-o.hashesFrom)*hashLen:])
				j.hasReceiverHash = true
			}

			grow()
			select {
			case jobs <- j:
			case <-ctx.Done():
				return context.Cause(ctx)
			}
		}

		return nil
	})

	close(jobs)
	workers.Wait()
	if cause := context.Cause(ctx); cause != nil {
		return cause
	}

	return err
}

// outBlock is a block to send. If hasReceiverHash is true, the receiver already has content for this block, and receiverHash
// is the hash of that content.
type outBlock struct {
	index           int64
	hasReceiverHash bool
	receiverHash    [hashLen]byte
}

// sendBlock reads a block and sends it. If the receiver already has the same content, it sends only a
// Keep frame.
func (s *Sender) sendBlock(o *outFile, j outBlock, buf []byte) error {
	data, err := o.readBlock(j.index, buf)
	if err != nil {
		return err
	}

	sum := s.opts.Sum.compute(data)
	o.sentDigest.add(j.index, sum)
	if j.hasReceiverHash && sha256.Sum256(data) == j.receiverHash {
		return s.mainLane.putFrame(func(b []byte) []byte { return appendRange(b, Keep, o.id, j.index, 1) })
	}

	via := s.mainLane
	if j.index < o.mainLaneFrom {
		via = s.leastBusyLane()
	}

	err = via.putFrame(func(b []byte) []byte { return appendBlock(b, o.id, j.index, sum, data) })
	if err != nil { // the connection failed, so the copy ends
		s.cancel(err)
	}

	return err
}

// readBlock reads one block into buf.
func (o *outFile) readBlock(index int64, buf []byte) ([]byte, error) {
	var from io.ReaderAt = o.file
	if o.generated != nil {
		from = o.generated
	}

	data := buf[:o.blockLen(index)]
	n, err := from.ReadAt(data, index*BlockSize)
	switch {
	case n == len(data):
		return data, nil
	case err == io.EOF || err == nil:
		return nil, errChanged
	}

	return nil, err
}

// readSmall returns the content of a described file that fits into one frame. See the function of the same name.
func (o *outFile) readSmall(buf []byte) ([]byte, *unix.Stat_t, error) {
	if o.generated == nil {
		return readSmall(int(o.file.Fd()), o.st, buf)
	}
	_, err := io.ReadFull(o.generated, buf[:o.size])
	return buf[:o.size], o.st, err
}

// prepareFrame fills in the frame that announces the file, and reads a generated file.
func (o *outFile) prepareFrame(st *unix.Stat_t) error {
	o.setStat(st)
	if !mayBeGenerated(st) {
		return nil
	}

	content, err := readGenerated(o.file, o.path)
	if err != nil || (st.Size > 0 && int64(len(content)) == st.Size) { // the size is true, and the file may be one hole
		return err
	}

	now, err := statFile(o.file)
	if err != nil {
		return err
	}
	if now.Size != st.Size { // an ordinary file, which was being written
		o.setStat(now)
		return nil
	}

	o.generated = bytes.NewReader(content)
	o.size = int64(len(content))
	o.sparse = false
	return nil
}

func (o *outFile) setStat(st *unix.Stat_t) {
	o.st = st
	o.generated = nil
	o.largeFrame = largeFrame{id: o.id, mode: permOf(st) & 0o777, mtime: mtimeOf(st), size: st.Size, sparse: st.Blocks*512 < st.Size, name: o.name}
	if o.dir != nil {
		o.largeFrame.dir = o.dir.id
	}
}

// announce gives a described file its number, and announces it. The walk and Run both call it.
func (s *Sender) announce(o *outFile) error {
	o.verdict = make(chan byte, 1)
	o.hashesArrived = make(chan struct{}, 1)
	o.sentDigest.seed = maphash.MakeSeed()
	o.mainLaneFrom = math.MaxInt64

	s.announceLock <- struct{}{}
	defer func() { <-s.announceLock }()

	s.lastFileID++
	o.id = s.lastFileID

	s.mu.Lock()
	s.openFiles[o.id] = o
	s.mu.Unlock()

	if err := s.mainLane.putFrame(o.largeFrame.append); err != nil {
		return err
	}

	if !s.lanesRequested && o.size >= minSizeForLanes && s.opts.OnLanesWanted != nil {
		s.lanesRequested = true
		s.opts.OnLanesWanted()
	}
	return nil
}

// leastBusyLane returns the lane with the fewest bytes waiting to be sent.
func (s *Sender) leastBusyLane() *lane {
	s.mu.Lock()
	defer s.mu.Unlock()
	best, least := s.lanes[0], s.lanes[0].bufferedBytes()
	for _, l := range s.lanes[1:] {
		if n := l.bufferedBytes(); n < least {
			best, least = l, n
		}
	}
	return best
}

// fetchHashes requests the hashes of the receiver's blocks, starting at `index`, unless the sender already has
// that block's hash.
func (s *Sender) fetchHashes(ctx context.Context, o *outFile, index int64) error {
	s.mu.Lock()
	if index < o.hashesFrom+int64(len(o.receiverHashes)/hashLen) && index >= o.hashesFrom && o.askedUpTo > index {
		s.mu.Unlock()
		return nil
	}
	o.hashesFrom, o.receiverHashes, o.askedUpTo = index, o.receiverHashes[:0], min(index+maxHashesPerAsk, o.existingBlocks)
	s.mu.Unlock()

	if err := s.mainLane.putFrame(func(b []byte) []byte { return appendRange(b, Ask, o.id, index, 0) }); err != nil {
		return err
	}

	select {
	case <-o.hashesArrived:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// forEachSpan splits a file into runs of holes and runs of data blocks, and calls each() for every run in order.
func (s *Sender) forEachSpan(o *outFile, each func(hole bool, first, count int64) error) error {
	count := blockCount(o.size)
	if !o.sparse {
		return each(false, 0, count)
	}
	return o.forEachSparseSpan(count, each)
}
