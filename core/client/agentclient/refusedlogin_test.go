package agentclient

import (
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

// keyRemoved is a machine that serves one connection, and refuses the login for all later ones.
type keyRemoved struct {
	*agent
	refusals atomic.Int64
}

func (k *keyRemoved) Dial(ctx context.Context) (net.Conn, error) {
	if k.connections() == 0 {
		return k.agent.Dial(ctx)
	}
	k.refusals.Add(1)
	return nil, fault.New(fault.Unreachable, "auth_failed", "cannot log in to dana@box")
}

func TestRefusedLoginIsNotRepeated(t *testing.T) {
	for name, c := range map[string]struct {
		answer string // what the agent sends before the connection is lost
		call   func(ctx context.Context, client *Client) error
	}{
		"start of a command": {"", func(ctx context.Context, client *Client) error {
			_, _, err := client.RunSession(ctx, wire.SessionRequest{Argv: []string{"true"}}, Attachment{})
			return err
		}},
		"running command": {upgraded + wire.HeaderFirstBytes + ": 0\r\n\r\n", func(ctx context.Context, client *Client) error {
			_, _, err := client.Attach(ctx, "s_1", 0, Attachment{})
			return err
		}},
		"log": {"HTTP/1.1 200 OK\r\n\r\nline\n", func(ctx context.Context, client *Client) error {
			return client.FollowLogs(ctx, 1, nil, io.Discard)
		}},
		"file": {"", func(ctx context.Context, client *Client) error {
			_, err := client.ReadFile(ctx, "/file", 0, -1, io.Discard)
			return err
		}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				first, _ := newAgent(t, func(_ int, nc net.Conn, r *http.Request) {
					io.Copy(io.Discard, r.Body)
					io.WriteString(nc, c.answer)
				})
				machine := &keyRemoved{agent: first}
				client := New(machine)
				defer client.Close()
				err := c.call(t.Context(), client)
				if n := machine.refusals.Load(); n != 1 || err == nil || !strings.Contains(err.Error(), "cannot log in") {
					t.Errorf("%d refused logins, want one: %v", n, err)
				}
			})
		})
	}
}
