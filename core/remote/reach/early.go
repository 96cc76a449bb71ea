package reach

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/mux"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/lookup"
)

// While a command checks a name with the depot, it already connects to the machine that had the name (R56). It sends
// nothing on that stream. If the name has not moved, the command's first request takes over the stream or the error, so
// that the host sees only one login.

// speculativeLink is the result of muxHandle.newLinkedTarget for the machine that a name meant before the check.
type speculativeLink struct {
	link       localstate.Link
	target     *linkedTarget
	resolveErr error
}

func (s *speculativeLink) matches(l *localstate.Link) bool {
	return l != nil && l.MachineID == s.link.MachineID && l.InstallationKey() == s.link.InstallationKey() &&
		slices.Equal(l.DestinationArgs(), s.link.DestinationArgs())
}

var errNeedsNameSync = errors.New("the mux does not wait for the depot")

// syncNamesWhileDialing implements Reach.SyncNamesWhileDialing.
func (h *muxHandle) syncNamesWhileDialing(ctx context.Context, c *factory.Call, word string) error {
	p, err := c.Factory.Plane()
	if err != nil || !c.Factory.NeedsMachineNameSync(p) { // Find reports the errors that this function ignores
		return nil
	}

	before, _ := lookup.FindLinkedOrRelayed(p, word)
	if before.ID == "" || before.ID == word {
		return nil
	}
	if h.muxClient != nil {
		return errNeedsNameSync
	}

	mayRelay := p.Relays().Get(before.ID) != nil // for example because the host refuses the user's login
	if before.Link == nil || mayRelay {
		return nil
	}

	early := &speculativeLink{link: *before.Link}
	c.Factory.SyncMachineNames(p, factory.StoredName{Name: word, Machine: before}, func() <-chan struct{} {
		if early.target, early.resolveErr = h.newLinkedTarget(ctx, c, before); early.resolveErr != nil {
			failed := make(chan struct{})
			close(failed)
			return failed
		}
		return early.target.startSpeculativeDial(ctx)
	})

	h.speculativeLink.Store(early)
	c.AtEnd(h.closeSpeculativeLink)

	now, after, _ := c.Factory.FindStoredMachine(word)
	if !early.matches(after.Link) {
		h.closeSpeculativeLink()
	} else if early.resolveErr == nil && now.Team().MachinesRevision != p.Team().MachinesRevision {
		early.target.speculativeStream.Load().pinsMayHaveChanged = true
	}

	return nil
}

// takeSpeculativeLink returns the early link if it leads to l, or nil.
func (h *muxHandle) takeSpeculativeLink(l *localstate.Link) *speculativeLink {
	if early := h.speculativeLink.Load(); early != nil && early.matches(l) {
		return h.speculativeLink.Swap(nil)
	}
	return nil
}

func (h *muxHandle) closeSpeculativeLink() {
	if early := h.speculativeLink.Swap(nil); early != nil && early.resolveErr == nil {
		early.target.Close()
	}
}

// speculativeStream is a request for a stream that runs in the background.
type speculativeStream struct {
	cancel context.CancelFunc
	// pinsMayHaveChanged means that the team's directory has changed since the request began.
	pinsMayHaveChanged bool

	done      chan struct{} // closed when the following fields are set
	conn      net.Conn
	muxAnswer *mux.Answer
	err       error
}

// startSpeculativeDial requests a stream, and returns a channel that is closed when the request ends.
func (t *linkedTarget) startSpeculativeDial(ctx context.Context) <-chan struct{} {
	ctx, cancel := context.WithCancel(ctx)
	e := &speculativeStream{cancel: cancel, done: make(chan struct{})}
	t.speculativeStream.Store(e)

	h := t.helloTemplate
	h.Op = mux.OpStream
	go func() { // sendToMux or Close waits for this goroutine
		defer close(e.done)
		e.conn, e.muxAnswer, e.err = t.connector.Do(ctx, h, func() *sshconfig.Chain { return t.route })
	}()

	return e.done
}

// discard cancels the request, and closes its stream. s can be nil.
func (s *speculativeStream) discard() {
	if s == nil {
		return
	}
	s.cancel()
	<-s.done
	if s.conn != nil {
		s.conn.Close()
	}
}

// sendToMux sends one request to the mux, unless startSpeculativeDial has already sent it.
func (t *linkedTarget) sendToMux(ctx context.Context, h mux.Hello) (net.Conn, *mux.Answer, error) {
	e := t.speculativeStream.Swap(nil)
	if e != nil && h.Op == mux.OpStream {
		select {
		case <-e.done:
		case <-ctx.Done():
			e.discard()
			return nil, nil, ctx.Err()
		}

		dependsOnPins := e.err == nil || strings.HasPrefix(fault.CodeOf(e.err), "host_key")
		if !dependsOnPins || !e.pinsMayHaveChanged {
			return e.conn, e.muxAnswer, e.err
		}
	}

	defer e.discard()
	return t.connector.Do(ctx, h, func() *sshconfig.Chain { return t.route })
}
