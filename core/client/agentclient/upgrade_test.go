package agentclient

import (
	"context"
	"errors"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

// undated is a dialer whose connections support no deadlines, like SSH channels.
type undated struct{ *agent }

func (u undated) Dial(ctx context.Context) (net.Conn, error) {
	c, err := u.agent.Dial(ctx)
	return noDeadlines{c}, err
}

type noDeadlines struct{ net.Conn }

func (noDeadlines) SetDeadline(time.Time) error { return errors.New("no deadlines") }

func TestRequestsToHangingAgentEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		end := make(chan struct{})
		a := &agent{t: t, serve: func(int, net.Conn, *http.Request) { <-end }}
		defer a.wg.Wait()
		defer close(end)

		c := New(undated{a})
		defer c.Close()

		_, err := c.StartSessionStream(t.Context(), wire.SessionRequest{Argv: []string{"true"}})
		if f := fault.Of(err); f == nil || f.Code != "agent_unreachable" {
			t.Errorf(`Exec: got %v, want a fault with code "agent_unreachable"`, err)
		}

		for what, do := range map[string]func() error{
			"rm": func() error { return c.Remove(t.Context(), "file", "", false) },
			"write": func() error {
				_, err := c.WriteFile(t.Context(), "file", WriteOptions{}, strings.NewReader("x"))
				return err
			},
			"workspace create": func() error {
				_, err := c.CreateWorkspace(t.Context(), wire.WorkspaceRequest{Name: "task"})
				return err
			},
			"workspace rm": func() error {
				_, err := c.RemoveWorkspace(t.Context(), "task", wire.RemoveWorkspaceRequest{})
				return err
			},
		} {
			began := time.Now()
			if err := do(); fault.Of(err) == nil || fault.Of(err).Code != "agent_unreachable" || time.Since(began) > 10*time.Minute {
				t.Errorf("%s: %v after %v", what, err, time.Since(began))
			}
		}

		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Second, cancel)
		began := time.Now()
		if _, err := c.StartSessionStream(ctx, wire.SessionRequest{Argv: []string{"true"}}); !errors.Is(err, context.Canceled) || time.Since(began) != time.Second {
			t.Errorf("%v after %v", err, time.Since(began))
		}
	})
}
