package server

import (
	"context"
	"time"

	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/mux"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/ssh"
)

// Upkept is the argument of Config.Upkeep. It gives access to the machine that may need an update.
type Upkept struct {
	Hello mux.Hello // the request that first reached this machine's agent
	Conn  *ssh.Conn
	Runs  string // the version of the agent
	// Status returns the status of the agent.
	Status func(ctx context.Context) (*wire.AgentStatus, error)
	// Say records the update's progress for status reports. "message" is an optional message for the next client
	// to display.
	Say func(u wire.MuxUpdate, message string)
	// Busy keeps the connection and the server running until done() is called.
	Busy func() (done func())
}

// upkeep starts Config.Upkeep in the background, once per connection, except at a relay. Serve waits for it to finish. The
// caller holds g.mu.
func (g *agent) upkeep(runs string) {
	s := g.server
	if s.Upkeep == nil || g.attended || g.hello.Relay != nil {
		return
	}

	g.attended = true
	s.wg.Go(func() { // this goroutine ends when the connection ends
		ctx, cancel := context.WithCancel(context.Background())
		defer cancel()

		s.wg.Go(func() { // this goroutine ends when the connection ends, or when s.Upkeep returns
			select {
			case <-g.conn.Done():
				cancel()
			case <-ctx.Done():
			}
		})

		s.Upkeep(ctx, Upkept{Hello: g.hello, Conn: g.conn, Runs: runs, Say: g.announce,
			Status: func(ctx context.Context) (*wire.AgentStatus, error) {
				client := agentclient.New(kept{g.reach, g})
				defer client.Close()
				return client.Status(ctx)
			},
			Busy: func() func() {
				g.sharedConn.hold(1)
				s.enter(1) // count as a client, so that a retired server waits for the update
				return func() {
					s.enter(-1)
					g.sharedConn.hold(-1)
				}
			}})
	})
}

// kept is the dialer for the server's own requests to an agent.
type kept struct {
	*ssh.AgentSocket
	agent *agent
}

func (k kept) Token(ctx context.Context, renew bool) (secret.Text, error) {
	return k.agent.ownToken(ctx, renew)
}

func (g *agent) announce(u wire.MuxUpdate, message string) {
	u.Machine, u.At = g.machine, wire.Time{Time: time.Now().UTC()}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.update = &u
	if message != "" {
		g.news = message
	}
}

// appendNotice appends the pending message in g.news to the warning. It clears g.news, so that only one client
// gets the message. The caller holds g.mu.
func (g *agent) appendNotice(warning string) string {
	news := g.news
	g.news = ""
	switch {
	case news == "":
		return warning
	case warning == "":
		return news
	}
	return warning + "; " + news
}

// hold adds n to the number of background tasks that use the connection.
func (w *sharedConn) hold(n int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.busy += n
	w.used = time.Now()
}

func (w *sharedConn) isBusy() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.busy > 0
}
