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

// hashQueryFrame is the payload of Query.
type hashQueryFrame struct {
	parentID    uint32
	mtime, size int64
	name        string
}

func (q hashQueryFrame) appendPayload(b []byte) []byte {
	return append(appendU64(appendU64(appendU32(b, q.parentID), uint64(q.mtime)), uint64(q.size)), q.name...)
}

func parseHashQuery(f *fieldReader) (hashQueryFrame, error) {
	q := hashQueryFrame{parentID: f.u32(), mtime: f.i64(), size: f.nonNegativeI64(), name: string(f.rest())}
	return q, errors.Join(f.checkFullyRead(), checkEntryName(q.parentID, q.name))
}

// sentHashQuery is a query that was sent.
type sentHashQuery struct {
	hashQueryFrame
	answered     chan struct{} // closed once receiverHash is set
	receiverHash []byte
}

// sendHashQuery asks for the hash of a file. It returns nil unless the copy skips existing files. `samples` can be nil. Only the
// walk calls it.
func (s *Sender) sendHashQuery(f hashQueryFrame, samples []byte) *sentHashQuery {
	if !s.opts.SkipExisting {
		return nil
	}

	q := &sentHashQuery{hashQueryFrame: f, answered: make(chan struct{})}
	select {
	case s.unansweredQueries <- q:
	case <-s.ctx.Done():
	}

	kind := Query
	if samples != nil {
		kind = Sampled
	}
	if err := s.conn.queueFrameCorked(func(b []byte) []byte { return appendFrame(b, kind, f.appendPayload(samples)) }); err != nil {
		s.cancel(err)
	}

	return q
}

// sampleHashIfEnabled returns the samples for a query, or nil.
func (s *Sender) sampleHashIfEnabled(file *os.File, st *unix.Stat_t) []byte {
	if !s.opts.SkipExisting || !s.opts.SendSampleHashes {
		return nil
	}
	return hashSamples(file, st.Size)
}

// handleHashReply handles a Hash frame.
func (s *Sender) handleHashReply(p []byte) error {
	isHashOrEmpty := len(p) == 0 || len(p) == hashLen
	if len(s.unansweredQueries) == 0 || !isHashOrEmpty {
		return malformedf("the receiver sent a hash that is invalid, or was not requested")
	}
	q := <-s.unansweredQueries
	q.receiverHash = bytes.Clone(p)
	close(q.answered)
	return nil
}

// awaitHash returns the answer to a query, which can be nil. The answer is empty if the receiver lacks the file.
func (s *Sender) awaitHash(q *sentHashQuery) []byte {
	if q == nil {
		return nil
	}

	select {
	case <-q.answered:
		return q.receiverHash
	default:
	}

	s.awaitingHash.Store(true)
	defer s.awaitingHash.Store(false)
	s.conn.uncork()

	select {
	case <-q.answered:
		return q.receiverHash
	case <-s.ctx.Done():
		return nil
	}
}

// receiverHasSameContent reports whether the receiver has a large file's content, and the file has not changed since it was
// announced. Both sides hash at the same time.
func (s *Sender) receiverHasSameContent(o *outgoingFile) bool {
	if o.hashQuery == nil || o.pseudoFileContent != nil {
		s.awaitHash(o.hashQuery)
		return false
	}

	ctx, cancel := context.WithCancel(s.ctx)
	defer cancel()
	own := make(chan []byte, 1)
	go func() { own <- hashFile(ctx, o.file, o.size) }()

	theirs := s.awaitHash(o.hashQuery)
	if len(theirs) == 0 {
		cancel()
	}
	if hash := <-own; hash == nil || !bytes.Equal(hash, theirs) {
		return false
	}

	now, err := statFile(o.file)
	return err == nil && versionOf(now) == versionOf(o.statBeforeRead)
}

// sendUnchangedFrame tells the receiver that it already has a file that was not announced.
func (s *Sender) sendUnchangedFrame(q *sentHashQuery) error {
	return s.conn.queueFrameCorked(func(b []byte) []byte { return appendFrame(b, Same, q.appendPayload([]byte{0})) })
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

// receivedHashQuery is a query that waits for its answer. It keeps its directory open.
type receivedHashQuery struct {
	hashQueryFrame
	parent     *incomingDir
	sampleHash []byte // see hashSamples; can be nil
}

// parseAndResolveQuery reads the fields of a query, and finds its directory.
func (r *Receiver) parseAndResolveQuery(f *fieldReader) (q receivedHashQuery, err error) {
	if q.hashQueryFrame, err = parseHashQuery(f); err != nil {
		return q, err
	}
	if q.parentID == 0 {
		q.name = r.dst.entryName
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	q.parent = r.openDirs[q.parentID]
	if !r.opts.SkipExisting || q.parent == nil || q.parent.allReceived {
		return q, malformedf("unexpected query in directory %d", q.parentID)
	}

	return q, r.checkItemRequested(q.parent, q.name)
}

// queueHashQuery handles a Query or Sampled frame. A goroutine answers it, so that a very large file does not stall the connection.
func (r *Receiver) queueHashQuery(t FrameType, p []byte) error {
	f := fieldReader{unread: p}
	var samples []byte
	if t == Sampled {
		if !r.opts.SkipIgnoresMtime { // the sender could test guesses about parts of a file
			return malformedf("unexpected query with samples")
		}
		samples = bytes.Clone(f.take(hashLen))
	}

	q, err := r.parseAndResolveQuery(&f)
	if err != nil {
		return err
	}
	q.sampleHash = samples

	if r.hashQueries == nil {
		r.hashQueries = make(chan *receivedHashQuery, maxQueries)
		r.wg.Go(func() {
			for q := range r.hashQueries {
				if err := r.answerHashQuery(*q); err != nil {
					r.abortUnlessComplete(err)
				}
			}
		})
	}

	r.mu.Lock()
	q.parent.pendingEntries++
	r.pendingEntries++
	r.mu.Unlock()

	r.hashQueries <- &q
	return nil
}

func (r *Receiver) answerHashQuery(q receivedHashQuery) error {
	hash := r.hashIfSkippable(q)
	err := r.conn.queueFrameCorked(func(b []byte) []byte { return appendFrame(b, Hash, hash) })
	if len(r.hashQueries) == 0 {
		r.conn.uncork()
	}

	r.mu.Lock()
	r.pendingEntries--
	ready := r.markEntryDone(q.parent)
	r.mu.Unlock()

	if ready {
		return errors.Join(err, r.finalizeDir(q.parent))
	}

	return err
}

// hashIfSkippable returns nil unless the file exists and could be skipped.
func (r *Receiver) hashIfSkippable(q receivedHashQuery) []byte {
	if q.parent.fd == nil || q.parent.createdThisAttempt {
		return nil
	}
	old, _ := statReplaceable(q.parent.fd, q.name) // writing the file reports the error
	if old == nil || old.Size != q.size {
		return nil
	}
	if mtimeOf(old) != q.mtime && !r.canJustUpdateMtime(old) {
		return nil
	}

	file, _, err := openRegularAt(q.parent.fd, q.name)
	if err != nil {
		return nil
	}
	defer file.Close()

	if q.sampleHash != nil && !bytes.Equal(hashSamples(file, q.size), q.sampleHash) {
		return nil
	}
	if q.size > MaxSmall { // do not delay the earlier answers
		r.conn.uncork()
	}
	return hashFile(r.ctx, file, q.size)
}

// handleUnchangedFile handles a Same frame.
func (r *Receiver) handleUnchangedFile(p []byte) error {
	f := fieldReader{unread: p}
	wasAnnounced := f.u8() == 1
	q, err := r.parseAndResolveQuery(&f)
	if err != nil || q.parent.fd == nil {
		return err
	}
	if err := r.awaitTurnIfGroupItem(q.parent); err != nil { // a marker may change only its time
		return err
	}
	if !wasAnnounced {
		if err := r.caseGuard.checkAndAdd(q.parent, q.name); err != nil {
			return r.reportEntryFailure(displayPathOf(q.parent, q.name), err)
		}
	}

	if r.opts.SkipIgnoresMtime {
		if err := r.updateSkippedMtime(q); err != nil {
			return r.reportEntryFailure(displayPathOf(q.parent, q.name), err)
		}
	}

	r.checkpointer.entriesToFlush.add(q.parent, q.name)
	r.countUnchangedFile(q.size)
	return r.reportProgressIfDue()
}

// minSparseSize is the size above which holes take noticeable time to hash. Smaller files often look sparse only because the
// file system compresses them.
const minSparseSize = 64 << 20

// canJustUpdateMtime reports whether a file with the right content needs only a new time, rather than a new copy.
func (r *Receiver) canJustUpdateMtime(old *unix.Stat_t) bool {
	uid := os.Geteuid()
	isOwner := uid == 0 || uid == int(old.Uid)
	hasOtherLinks := old.Nlink > 1
	comparesBlocks := r.opts.InPlace && old.Size > MaxSmall                  // see openForOverwrite
	isMostlyHoles := old.Size > minSparseSize && old.Blocks*512 < old.Size/2 // sending skips holes, but hashing reads them
	return r.opts.SkipIgnoresMtime && isOwner && !hasOtherLinks && !comparesBlocks && !isMostlyHoles
}

// updateSkippedMtime gives a skipped file the source's time. It leaves a file alone that another program has since removed
// or resized.
func (r *Receiver) updateSkippedMtime(q receivedHashQuery) error {
	old, _ := statReplaceable(q.parent.fd, q.name)
	if old == nil || old.Size != q.size || mtimeOf(old) == q.mtime {
		return nil
	}
	if !r.canJustUpdateMtime(old) {
		return wire.NewRefusal(wire.CodeChanged, "%s changed during the copy", displayPathOf(q.parent, q.name))
	}

	if err := setMtimeAt(q.parent.fd, q.name, q.mtime); err != nil && !r.opts.InPlace { // as in syncAndCloseInPlace
		return err
	}
	r.recordWritten(q.parent, q.name)
	return nil
}

// countUnchangedFile adds a file that was already there to the result.
func (r *Receiver) countUnchangedFile(size int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.result.Files++
	r.result.Bytes += size
	if r.opts.IsResumed {
		r.result.KeptBytes += size
	}
	r.progressBytes += size
}
