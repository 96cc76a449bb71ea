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

// earlyLink is the result of muxHandle.newLinkedTarget for the machine that a name meant before the check.
type earlyLink struct {
	link   localstate.Link
	target *linkedTarget
	err    error
}

func (e *earlyLink) matches(l *localstate.Link) bool {
	return l != nil && l.Machine == e.link.Machine && l.InstallationKey() == e.link.InstallationKey() &&
		slices.Equal(l.DestinationArgs(), e.link.DestinationArgs())
}

var errNamesUnchecked = errors.New("the mux does not wait for the depot")

// checkName implements Reach.CheckName.
func (s *muxHandle) checkName(ctx context.Context, c *factory.Call, word string) error {
	p, err := c.Factory.Plane()
	if err != nil || !c.Factory.MustCheckNames(p) { // Find reports the errors that this function ignores
		return nil
	}

	before, _ := lookup.FromLocalState(p, word)
	if before.ID == "" || before.ID == word {
		return nil
	}
	if s.muxClient != nil {
		return errNamesUnchecked
	}

	mayRelay := p.Relays().Get(before.ID) != nil // for example because the host refuses the user's login
	if before.Link == nil || mayRelay {
		return nil
	}

	early := &earlyLink{link: *before.Link}
	c.Factory.CheckNames(p, func() <-chan struct{} {
		if early.target, early.err = s.newLinkedTarget(ctx, c, before); early.err != nil {
			failed := make(chan struct{})
			close(failed)
			return failed
		}
		return early.target.dialEarly(ctx)
	})

	s.earlyLink.Store(early)
	c.AtEnd(s.dropEarlyLink)

	now, after, _ := c.Factory.FindStoredMachine(word)
	if !early.matches(after.Link) {
		s.dropEarlyLink()
	} else if early.err == nil && now.Team().Revision != p.Team().Revision {
		early.target.earlyStream.Load().pinsMayDiffer = true
	}

	return nil
}

// takeEarlyLink returns the early link if it leads to l, or nil.
func (s *muxHandle) takeEarlyLink(l *localstate.Link) *earlyLink {
	if early := s.earlyLink.Load(); early != nil && early.matches(l) {
		return s.earlyLink.Swap(nil)
	}
	return nil
}

func (s *muxHandle) dropEarlyLink() {
	if early := s.earlyLink.Swap(nil); early != nil && early.err == nil {
		early.target.Close()
	}
}

// earlyStream is a request for a stream that runs in the background.
type earlyStream struct {
	cancel context.CancelFunc
	// pinsMayDiffer means that the team's directory has changed since the request began.
	pinsMayDiffer bool

	done   chan struct{} // closed when the following fields are set
	conn   net.Conn
	answer *mux.Answer
	err    error
}

// dialEarly requests a stream, and returns a channel that is closed when the request ends.
func (t *linkedTarget) dialEarly(ctx context.Context) <-chan struct{} {
	ctx, cancel := context.WithCancel(ctx)
	e := &earlyStream{cancel: cancel, done: make(chan struct{})}
	t.earlyStream.Store(e)

	h := t.hello
	h.Op = mux.OpStream
	go func() { // send or Close waits for this goroutine
		defer close(e.done)
		e.conn, e.answer, e.err = t.connector.Do(ctx, h, func() *sshconfig.Chain { return t.route })
	}()

	return e.done
}

// discard cancels the request, and closes its stream. e can be nil.
func (e *earlyStream) discard() {
	if e == nil {
		return
	}
	e.cancel()
	<-e.done
	if e.conn != nil {
		e.conn.Close()
	}
}

// send sends one request to the mux, unless dialEarly has already sent it.
func (t *linkedTarget) send(ctx context.Context, h mux.Hello) (net.Conn, *mux.Answer, error) {
	e := t.earlyStream.Swap(nil)
	if e != nil && h.Op == mux.OpStream {
		select {
		case <-e.done:
		case <-ctx.Done():
			e.discard()
			return nil, nil, ctx.Err()
		}

		dependsOnPins := e.err == nil || strings.HasPrefix(fault.CodeOf(e.err), "host_key")
		if !dependsOnPins || !e.pinsMayDiffer {
			return e.conn, e.answer, e.err
		}
	}

	defer e.discard()
	return t.connector.Do(ctx, h, func() *sshconfig.Chain { return t.route })
}
