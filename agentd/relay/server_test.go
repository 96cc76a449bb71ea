package relay

import (
	"context"
	"io"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/protocol/wire"
)

// busyChannel always has input.
type busyChannel struct{ ssh.Channel }

func (busyChannel) Read(p []byte) (int, error) { return len(p), nil }
func (busyChannel) Close() error               { return nil }

func serverWhereSudo(allows bool) *server {
	return &server{
		sudo:          &sudoCheck{askSudo: func() bool { return allows }, rulesVersion: func() string { return "" }},
		onSudoRefused: func() {},
		beginUse:      func() func() { return func() {} },
	}
}

type sessionRequest struct{ ssh.NewChannel }

func (sessionRequest) ChannelType() string                      { return "session" }
func (sessionRequest) Reject(ssh.RejectionReason, string) error { return nil }

func TestNoNewWorkAfterSudoRuleIsRemoved(t *testing.T) { // R5
	for _, allowed := range []bool{true, false} {
		s, later := serverWhereSudo(allowed), time.Now().Add(time.Hour)
		for name, stream := range map[string]io.Reader{
			"agent stream":         &useTrackingChannel{Channel: busyChannel{}, server: s},
			"script after a pause": &sudoRecheckChannel{Channel: busyChannel{}, server: s, sudoCheckedAt: later},
			"endless script":       &sudoRecheckChannel{Channel: busyChannel{}, server: s, lastInputAt: later},
		} {
			if n, err := stream.Read(make([]byte, 1)); (n == 1) != allowed {
				t.Errorf("%s, allowed %t: read %d bytes, error %v", name, allowed, n, err)
			}
		}

		var minted, opened bool
		s.handleSession = func(ssh.NewChannel) { opened = true }
		s.mintLoginToken = func(context.Context) (string, error) {
			minted = true
			return "", nil
		}

		requests := make(chan *ssh.Request, 1)
		requests <- &ssh.Request{Type: wire.GatewayLogin}
		close(requests)
		s.serveGlobalRequests(t.Context(), requests)
		s.serveChannel(t.Context(), sessionRequest{})
		if minted != allowed || opened != allowed {
			t.Errorf("allowed %t: got token %t, session %t", allowed, minted, opened)
		}
	}
}
