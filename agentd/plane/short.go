package plane

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptrace"
	"sync"
	"sync/atomic"

	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/core/protocol/wire"
)

// fullCheckInsAfterFailure is how many check-ins are sent in full after a short one has failed. A replica or a proxy that
// refuses the short form therefore costs one more request for this many check-ins.
const fullCheckInsAfterFailure = 10

// errSendFull means that the plane needs the full check-in.
var errSendFull = errors.New("the plane requested a full check-in")

// shortForm decides which check-ins are sent as a wire.ShortCheckIn (R45). A wrong decision costs one request, because
// the plane compares the digest itself.
type shortForm struct {
	isConnOpen atomic.Bool // the last response left its connection open

	mu                 sync.Mutex
	planeSupportsShort bool                 // the last check-in was accepted, by a plane that knows the short form
	lastBodyDigest     wire.ShortBodyDigest // of that check-in
	fullCheckInsLeft   int                  // how many more check-ins are sent in full
}

// shouldUse reports whether to try the short form for a check-in with this body.
func (s *shortForm) shouldUse(body wire.ShortBodyDigest) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.fullCheckInsLeft > 0 {
		s.fullCheckInsLeft--
		return false
	}
	return s.planeSupportsShort && s.lastBodyDigest == body
}

func (s *shortForm) suspendAfterFailure() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fullCheckInsLeft = fullCheckInsAfterFailure
}

// recordOutcome records the outcome of a check-in in either form.
func (s *shortForm) recordOutcome(body wire.ShortBodyDigest, offered bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lastBodyDigest, s.planeSupportsShort = body, offered
}

// sendCheckIn sends a check-in in the short form if it can. It sends the full check-in at once if the short one gets an
// answer that neither accepts it, nor judges the credential, nor asks the machine to wait.
func (c *Client) sendCheckIn(ctx context.Context, cred credential.Credential, mark wire.CheckInHeader, body []byte) (answer wire.CheckAnswer, err error) {
	digest := wire.NewShortBodyDigest(body)
	defer func() { c.shortForm.recordOutcome(digest, err == nil && answer.SupportsShortForm) }()

	if c.shortForm.shouldUse(digest) {
		answer, err = c.sendShort(ctx, cred, wire.ShortCheckIn{Header: mark, BodyDigest: digest})
		if err == nil {
			return answer, nil
		}
		if !errors.Is(err, errSendFull) {
			c.shortForm.suspendAfterFailure()
			refused, ok := errors.AsType[*Refusal](err)
			if !ok || refused.Code != "" {
				return answer, err
			}
		}
	}

	mark.SupportsShortForm = true
	answer = wire.CheckAnswer{}
	err = c.post(ctx, wire.PathCheckIn, cred, mark.String(), body, &answer)
	return answer, err
}

func (c *Client) sendShort(ctx context.Context, cred credential.Credential, checkIn wire.ShortCheckIn) (answer wire.CheckAnswer, err error) {
	var reconnected atomic.Bool
	trace := &httptrace.ClientTrace{GotConn: func(conn httptrace.GotConnInfo) { reconnected.Store(!conn.Reused) }}
	req, err := c.newRequest(httptrace.WithClientTrace(ctx, trace), http.MethodPost, wire.PathCheckIn, cred, checkIn.Encode())
	if err != nil {
		return answer, err
	}

	req.Header.Set("User-Agent", "") // net/http then sends none
	expectsOpen := c.shortForm.isConnOpen.Load()
	if !expectsOpen {
		c.RollbackReceipts.AddToRequest(req.Header)
	}

	got, err := c.exchange(c.http, req, wire.MaxAnswerBytes)
	if err != nil {
		return answer, err
	}
	if expectsOpen && reconnected.Load() && c.RollbackReceipts != nil {
		c.CheckConnection(ctx) // presents the receipt, because the plane may have restarted from a snapshot; the check-in counts either way
	}

	switch got.status {
	case http.StatusResetContent:
		return answer, errSendFull
	case http.StatusNoContent:
		answer, err = wire.ParseShortCheckInAnswer(got.header.Get(wire.HeaderCheckIn), cred.MachineID)
		if err != nil {
			return answer, &Refusal{HTTPStatus: got.status, Message: err.Error()}
		}
		return answer, nil
	}

	err = got.decode(&answer)
	return answer, err
}
