package filecopy

import (
	"context"
	"errors"
)

// A member of a group appears only after all earlier members have arrived or been reported as failed, so a marker or link can
// follow its data. The sender finishes the members in order, and the receiver waits for its writers between them. Consecutive
// small members are written concurrently, and only their renames wait.

// errAbandoned means that an earlier member has ended the copy.
var errAbandoned = errors.New("the copy has failed")

// awaitTurn is called before an entry of d appears. If the entry is a member, it waits for all earlier members.
func (r *Receiver) awaitTurn(d *inDir) error {
	if !d.isGroup() {
		return nil
	}
	r.lastSmall = nil
	r.placeBatch()
	r.placing.Wait()

	r.mu.Lock()
	defer r.mu.Unlock()
	defer context.AfterFunc(r.ctx, r.wake)()

	for r.fatal == nil && r.ctx.Err() == nil {
		f := r.unsettled()
		if f == nil {
			return nil
		}
		if len(r.lanes) == 0 && r.writing == 0 && f.bad == nil {
			return malformed("the sender did not send all blocks of a file")
		}
		r.settled.Wait()
	}
	return errors.Join(r.fatal, context.Cause(r.ctx))
}

// unsettled returns a large file that the sender has finished but the receiver has not, or nil. The caller holds r.mu.
func (r *Receiver) unsettled() *inFile {
	for _, f := range r.files {
		if f.ended {
			return f
		}
	}
	return nil
}

// awaitSmall waits until the previous small member, if any, is finished.
func (r *Receiver) awaitSmall(previous <-chan struct{}) error {
	if previous == nil {
		return nil
	}
	<-previous // another writer already has it

	r.mu.Lock()
	defer r.mu.Unlock()
	if r.fatal != nil {
		return errAbandoned
	}
	return nil
}

// inTurn is an item that runs after all earlier items are sent.
type inTurn func() error

func (f inTurn) send(*Sender) error { return f() }
func (inTurn) release()             {}

// drain waits until all queued items are sent.
func (s *Sender) drain() error {
	sent := make(chan struct{})
	err := s.put(inTurn(func() error {
		close(sent)
		return nil
	}))
	if err != nil {
		return err
	}

	select {
	case <-sent:
	case <-s.ctx.Done():
	}
	return context.Cause(s.ctx)
}
