package mux

import (
	"context"
	"net"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/fault"
)

func TestFrozenServerIsReported(t *testing.T) {
	tier.Slow(t)
	path := filepath.Join(t.TempDir(), "s")
	l, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	_, err = (&Client{socket: path}).Call(ctx, Hello{Op: OpToken})
	if err == nil || !strings.Contains(fault.Of(err).Hint, "--no-mux") {
		t.Errorf(`Call: got %v, want an error with hint containing "--no-mux"`, err)
	}
}

func TestBannerGoesToItsOwnRequest(t *testing.T) {
	client, server := net.Pipe()
	defer client.Close()
	go func() {
		defer server.Close()
		ReadMessage(server, new(Hello))
		WriteMessage(server, Answer{HelperOutput: []byte("banner")})
		WriteMessage(server, Answer{})
	}()

	var first, own strings.Builder // the first machine has opened the mux
	_, err := (&Client{helperStderr: &first}).exchange(client, Hello{HelperStderr: &own}, nil)
	if err != nil || own.String() != "banner" || first.Len() > 0 {
		t.Errorf("got %q, and %q for the first machine (%v); want the banner only for this one", &own, &first, err)
	}
}

func TestRequestThatFullMuxRefusesGoesToPrivateOne(t *testing.T) {
	// respond returns a connection to a mux that sends these answers, and hangs up.
	respond := func(answers ...Answer) net.Conn {
		client, server := net.Pipe()
		go func() {
			defer server.Close()
			ReadMessage(server, new(Hello))
			for _, a := range answers {
				WriteMessage(server, a)
			}
		}()
		return client
	}

	for name, refusal := range map[string][]Answer{
		"it hangs up":             nil,
		"it runs out in the dial": {{VerboseNote: "connecting"}, {IsFull: true, Error: ErrorToWire(syscall.EMFILE)}},
	} {
		t.Run(name, func(t *testing.T) {
			s := &Client{unusedConn: respond(refusal...)}
			s.reconnect = func(_ context.Context, needsPrivate bool) (net.Conn, error) {
				if needsPrivate {
					return respond(Answer{AgentToken: "private"}), nil
				}
				return respond(refusal...), nil
			}

			if a, err := s.Call(t.Context(), Hello{Op: OpToken}); err != nil || a.AgentToken != "private" {
				t.Errorf("got %+v and error %v, want the private mux's answer", a, err)
			}
		})
	}
}
