package filecopy

import "encoding/hex"

// A retry must not resend a member that a consumer has moved away, but it must resend one that a power cut has destroyed. The
// receiver therefore flushes finished members in the background, and only then reports them. Members that finish during one
// flush share the next.

// Checkpoint says that a group's leading members are on the disk, except for their reported problems. A retry can omit them.
type Checkpoint struct {
	Next     string // the first member that is not included
	Totals   Result // of the included members
	Problems int64  // how many problems they had; those were reported before any others
}

// CheckpointFunc is called with each checkpoint, in order. It can be nil.
type CheckpointFunc func(Checkpoint)

func (f CheckpointFunc) report(c Checkpoint) {
	if f != nil {
		f(c)
	}
}

// hear handles a Flushed frame.
func (f CheckpointFunc) hear(p []byte) error {
	c, err := parseCheckpoint(p)
	if err == nil {
		f.report(c)
	}
	return err
}

// Encode returns the checkpoint as the value of an HTTP header.
func (c Checkpoint) Encode() string { return hex.EncodeToString(c.payload()) }

// DecodeCheckpoint is the inverse of Encode.
func DecodeCheckpoint(s string) (Checkpoint, error) {
	p, err := hex.DecodeString(s)
	if err != nil {
		return Checkpoint{}, malformed("the checkpoint is not hexadecimal")
	}
	return parseCheckpoint(p)
}

func (c Checkpoint) append(b []byte) []byte { return appendRaw(b, Flushed, c.payload()) }

func (c Checkpoint) payload() []byte {
	var p []byte
	for _, n := range []int64{c.Totals.Files, c.Totals.Directories, c.Totals.Links, c.Totals.Bytes, c.Totals.Kept, c.Problems} {
		p = u64(p, uint64(n))
	}
	return append(p, c.Next...)
}

func parseCheckpoint(p []byte) (c Checkpoint, err error) {
	f := fields{p: p}
	c.Totals = Result{Files: f.count(), Directories: f.count(), Links: f.count(), Bytes: f.count(), Kept: f.count()}
	c.Problems = f.count()
	c.Next = string(f.rest())
	if err := f.end(); err != nil {
		return c, err
	}
	return c, checkName(1, c.Next)
}

// dueCheckpoint is a checkpoint whose flush has not begun. Next is empty if there is none.
type dueCheckpoint struct {
	Checkpoint
	written fileSystems
	dirtied int64
}

// queueCheckpoint schedules a flush of all members before the current one. The caller holds r.mu.
func (r *Receiver) queueCheckpoint(next string, written fileSystems) {
	r.own.finishMember()
	r.due.Checkpoint = Checkpoint{Next: next, Totals: r.result, Problems: r.problems}
	r.due.written = written
	r.due.dirtied += r.dirtied
	r.dirtied = 0

	if !r.isFlushing {
		r.isFlushing = true
		r.flushing.Go(r.flushCheckpoints)
	}
}

// flushCheckpoints flushes and reports checkpoints until none is due. It continues after a lost connection, because the
// retry starts from the last one.
func (r *Receiver) flushCheckpoints() {
	for {
		r.mu.Lock()
		due, batch := r.due, r.own.takeFinished()
		r.due = dueCheckpoint{}
		r.isFlushing = due.Next != ""
		r.mu.Unlock()

		if due.Next == "" {
			return
		}

		err := r.flushBatch(batch, due.written, due.dirtied)
		r.own.release(batch)
		if err != nil {
			r.flushErr = refusal(err, r.dst.path)
			r.giveUp(r.flushErr)
			return // isFlushing stays set, because any later checkpoint would include this batch
		}

		r.o.Flushed.report(due.Checkpoint)
		r.main.put(due.append) // the lane's other users report an error
	}
}

// awaitCheckpoints waits for the background flush. Call it only after the last write.
func (r *Receiver) awaitCheckpoints() {
	r.idleOnce.Do(func() { close(r.writersIdle) })
	r.flushing.Wait()
}
