package filecopy

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"os"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/core/protocol/wire"
)

// A copy skips an existing file only after comparing hashes. Size and time are not enough: the source may have changed, and a
// power cut may have damaged an earlier copy. While it walks the tree, the sender asks for the hash of each file. The receiver
// answers in the same order. When a file's turn comes, the sender skips it if its own hash is the same.
//
// The receiver hashes a file only if its size and time are those in the query. A sender thus learns nothing about other files.
// With ReceiveOptions.SkipIgnoresMtime, the size is enough, and a skipped file gets the source's time, as a replaced one would.
// The query for a large file can then include samples. If they differ, neither side hashes the file. Equal samples prove nothing.

// maxQueries is how many queries can be unanswered. It covers the sender's queue, and one task at each of its ends.
const maxQueries = (maxLookahead + 2) * smallFilesPerTask

// queryFrame is the payload of Query.
type queryFrame struct {
	dir         uint32
	mtime, size int64
	name        string
}

func (q queryFrame) payload(b []byte) []byte {
	return append(appendU64(appendU64(appendU32(b, q.dir), uint64(q.mtime)), uint64(q.size)), q.name...)
}

func parseQuery(f *fieldReader) (queryFrame, error) {
	q := queryFrame{dir: f.u32(), mtime: f.i64(), size: f.count(), name: string(f.rest())}
	return q, errors.Join(f.finish(), checkName(q.dir, q.name))
}

// outQuery is a query that was sent.
type outQuery struct {
	queryFrame
	answered chan struct{} // closed once `hash` is set
	hash     []byte
}

// sendQuery asks for the hash of a file. It returns nil unless the copy skips existing files. `samples` can be nil. Only the
// walk calls it.
func (s *Sender) sendQuery(f queryFrame, samples []byte) *outQuery {
	if !s.opts.SkipExisting {
		return nil
	}

	q := &outQuery{queryFrame: f, answered: make(chan struct{})}
	select {
	case s.queries <- q:
	case <-s.ctx.Done():
	}

	kind := Query
	if samples != nil {
		kind = Sampled
	}
	if err := s.mainLane.putBatched(func(b []byte) []byte { return appendRaw(b, kind, f.payload(samples)) }); err != nil {
		s.cancel(err)
	}

	return q
}

// sampleHash returns the samples for a query, or nil.
func (s *Sender) sampleHash(file *os.File, st *unix.Stat_t) []byte {
	if !s.opts.SkipExisting || !s.opts.SendSamples {
		return nil
	}
	return hashSamples(file, st.Size)
}

// handleHash handles a Hash frame.
func (s *Sender) handleHash(p []byte) error {
	if len(s.queries) == 0 || (len(p) != 0 && len(p) != hashLen) {
		return malformed("the receiver sent a hash that is invalid, or was not requested")
	}
	q := <-s.queries
	q.hash = bytes.Clone(p)
	close(q.answered)
	return nil
}

// awaitHash returns the answer to a query, which can be nil. The answer is empty if the receiver lacks the file.
func (s *Sender) awaitHash(q *outQuery) []byte {
	if q == nil {
		return nil
	}

	select {
	case <-q.answered:
		return q.hash
	default:
	}

	s.awaitingHash.Store(true)
	defer s.awaitingHash.Store(false)
	s.mainLane.flush()

	select {
	case <-q.answered:
		return q.hash
	case <-s.ctx.Done():
		return nil
	}
}

// receiverHas reports whether the receiver has a large file's content, and the file has not changed since it was announced.
// Both sides hash at the same time.
func (s *Sender) receiverHas(o *outFile) bool {
	if o.query == nil || o.generated != nil {
		s.awaitHash(o.query)
		return false
	}

	ctx, cancel := context.WithCancel(s.ctx)
	defer cancel()
	own := make(chan []byte, 1)
	go func() { own <- hashFile(ctx, o.file, o.size) }()

	theirs := s.awaitHash(o.query)
	if len(theirs) == 0 {
		cancel()
	}
	if hash := <-own; hash == nil || !bytes.Equal(hash, theirs) {
		return false
	}

	now, err := statFile(o.file)
	return err == nil && versionOf(now) == versionOf(o.st)
}

// sendSame tells the receiver that it already has a file that was not announced.
func (s *Sender) sendSame(q *outQuery) error {
	return s.mainLane.putBatched(func(b []byte) []byte { return appendRaw(b, Same, q.payload([]byte{0})) })
}

// hashFile returns nil if it cannot read `size` bytes.
func hashFile(ctx context.Context, file *os.File, size int64) []byte {
	buf := smallBuffers.Get().(*[]byte)
	defer smallBuffers.Put(buf)
	hash := sha256.New()
	for at := int64(0); at < size; at += MaxSmall {
		if ctx.Err() != nil {
			return nil
		}
		piece := (*buf)[:min(MaxSmall, size-at)]
		if _, err := file.ReadAt(piece, at); err != nil {
			return nil
		}
		hash.Write(piece)
	}
	return hash.Sum(nil)
}

// The samples of a file are its start, its end, and evenly spaced pieces in between. These constants are part of the protocol.
const (
	minSampledSize = 2 << 20 // a smaller file is read in about the time of a seek
	sampleSize     = 16 << 10
	bytesPerSample = 8 << 20
	maxSamples     = 16
)

// hashSamples returns nil if the file is too small to sample, or cannot be read.
func hashSamples(file *os.File, size int64) []byte {
	if size < minSampledSize {
		return nil
	}

	count := min(2+size/bytesPerSample, maxSamples)
	step := (size - sampleSize) / (count - 1)
	sample := make([]byte, sampleSize)
	hash := sha256.New()
	for i := range count {
		if _, err := file.ReadAt(sample, i*step); err != nil {
			return nil
		}
		hash.Write(sample)
	}
	return hash.Sum(nil)
}

// inQuery is a query that waits for its answer. It keeps its directory open.
type inQuery struct {
	queryFrame
	parent  *inDir
	samples []byte // see hashSamples; can be nil
}

// resolveQuery reads the fields of a query, and finds its directory.
func (r *Receiver) resolveQuery(f *fieldReader) (q inQuery, err error) {
	if q.queryFrame, err = parseQuery(f); err != nil {
		return q, err
	}
	if q.dir == 0 {
		q.name = r.dst.name
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	q.parent = r.dirs[q.dir]
	if !r.opts.SkipExisting || q.parent == nil || q.parent.allReceived {
		return q, malformed("unexpected query in directory %d", q.dir)
	}

	return q, r.checkItem(q.parent, q.name)
}

// handleQuery handles a Query or Sampled frame. A goroutine answers it, so that a very large file does not stall the connection.
func (r *Receiver) handleQuery(t FrameType, p []byte) error {
	f := fieldReader{p: p}
	var samples []byte
	if t == Sampled {
		if !r.opts.SkipIgnoresMtime { // the sender could test guesses about parts of a file
			return malformed("unexpected query with samples")
		}
		samples = bytes.Clone(f.take(hashLen))
	}

	q, err := r.resolveQuery(&f)
	if err != nil {
		return err
	}
	q.samples = samples

	if r.queries == nil {
		r.queries = make(chan *inQuery, maxQueries)
		r.wg.Go(func() {
			for q := range r.queries {
				if err := r.answerQuery(*q); err != nil {
					r.abortUnlessComplete(err)
				}
			}
		})
	}

	r.mu.Lock()
	q.parent.pendingEntries++
	r.pendingEntries++
	r.mu.Unlock()

	r.queries <- &q
	return nil
}

func (r *Receiver) answerQuery(q inQuery) error {
	hash := r.hashExisting(q)
	err := r.mainLane.putBatched(func(b []byte) []byte { return appendRaw(b, Hash, hash) })
	if len(r.queries) == 0 {
		r.mainLane.flush()
	}

	r.mu.Lock()
	r.pendingEntries--
	ready := r.finishEntry(q.parent)
	r.mu.Unlock()

	if ready {
		return errors.Join(err, r.closeDir(q.parent))
	}

	return err
}

// hashExisting returns nil unless the file exists and could be skipped.
func (r *Receiver) hashExisting(q inQuery) []byte {
	if q.parent.fd == nil || q.parent.isNew {
		return nil
	}
	old, _ := statReplaceable(q.parent.fd, q.name) // writing the file reports the error
	if old == nil || old.Size != q.size {
		return nil
	}
	if mtimeOf(old) != q.mtime && !r.maySetTime(old) {
		return nil
	}

	file, _, err := openRegularAt(q.parent.fd, q.name)
	if err != nil {
		return nil
	}
	defer file.Close()

	if q.samples != nil && !bytes.Equal(hashSamples(file, q.size), q.samples) {
		return nil
	}
	if q.size > MaxSmall { // do not delay the earlier answers
		r.mainLane.flush()
	}
	return hashFile(r.ctx, file, q.size)
}

// handleSame handles a Same frame.
func (r *Receiver) handleSame(p []byte) error {
	f := fieldReader{p: p}
	wasAnnounced := f.u8() == 1
	q, err := r.resolveQuery(&f)
	if err != nil || q.parent.fd == nil {
		return err
	}
	if err := r.awaitTurn(q.parent); err != nil { // a marker may change only its time
		return err
	}
	if !wasAnnounced {
		if err := r.caseGuard.checkAndAdd(q.parent, q.name); err != nil {
			return r.failEntry(pathOf(q.parent, q.name), err)
		}
	}

	if r.opts.SkipIgnoresMtime {
		if err := r.updateTime(q); err != nil {
			return r.failEntry(pathOf(q.parent, q.name), err)
		}
	}

	r.checkpointer.entries.add(q.parent, q.name)
	r.countSkipped(q.size)
	return r.reportProgress()
}

// minSparseSize is the size above which holes take noticeable time to hash. Smaller files often look sparse only because the
// file system compresses them.
const minSparseSize = 64 << 20

// maySetTime reports whether a file with the right content needs only a new time, rather than a new copy.
func (r *Receiver) maySetTime(old *unix.Stat_t) bool {
	uid := os.Geteuid()
	isOwner := uid == 0 || uid == int(old.Uid)
	hasOtherLinks := old.Nlink > 1
	comparesBlocks := r.opts.InPlace && old.Size > MaxSmall                  // see openForOverwrite
	isMostlyHoles := old.Size > minSparseSize && old.Blocks*512 < old.Size/2 // sending skips holes, but hashing reads them
	return r.opts.SkipIgnoresMtime && isOwner && !hasOtherLinks && !comparesBlocks && !isMostlyHoles
}

// updateTime gives a skipped file the source's time. It leaves a file alone that another program has since removed or resized.
func (r *Receiver) updateTime(q inQuery) error {
	old, _ := statReplaceable(q.parent.fd, q.name)
	if old == nil || old.Size != q.size || mtimeOf(old) == q.mtime {
		return nil
	}
	if !r.maySetTime(old) {
		return wire.NewRefusal(wire.CodeChanged, "%s changed during the copy", pathOf(q.parent, q.name))
	}

	if err := setTimeAt(q.parent.fd, q.name, q.mtime); err != nil && !r.opts.InPlace { // as in finishInPlace
		return err
	}
	r.recordWritten(q.parent, q.name)
	return nil
}

// countSkipped adds a file that was already there to the result.
func (r *Receiver) countSkipped(size int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.result.Files++
	r.result.Bytes += size
	if r.opts.Resume {
		r.result.Kept += size
	}
	r.bytesWritten += size
}
