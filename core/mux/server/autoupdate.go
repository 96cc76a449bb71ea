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

// UpdateTarget is the argument of Config.AutoUpdate. It gives access to the machine that may need an update.
type UpdateTarget struct {
	Hello        mux.Hello // the request that first reached this machine's agent
	Conn         *ssh.Conn
	AgentVersion string // the version of the agent
	// AgentStatus returns the status of the agent.
	AgentStatus func(ctx context.Context) (*wire.AgentStatus, error)
	// ReportProgress records the update's progress for status reports. "message" is an optional message for the next client
	// to display.
	ReportProgress func(u wire.MuxAgentUpdate, message string)
	// HoldOpen keeps the connection and the server running until done() is called.
	HoldOpen func() (done func())
}

// startAutoUpdate starts Config.AutoUpdate in the background, once per connection, except at a relay. Serve waits for it to
// finish. The caller holds g.mu.
func (g *agentdState) startAutoUpdate(version string) {
	s := g.server
	if s.AutoUpdate == nil || g.autoUpdateStarted || g.firstHello.RelayPass != nil {
		return
	}

	g.autoUpdateStarted = true
	s.wg.Go(func() { // this goroutine ends when the connection ends
		ctx, cancel := context.WithCancel(context.Background())
		defer cancel()

		s.wg.Go(func() { // this goroutine ends when the connection ends, or when s.AutoUpdate returns
			select {
			case <-g.conn.Done():
				cancel()
			case <-ctx.Done():
			}
		})

		s.AutoUpdate(ctx, UpdateTarget{Hello: g.firstHello, Conn: g.conn, AgentVersion: version, ReportProgress: g.recordUpdateStatus,
			AgentStatus: func(ctx context.Context) (*wire.AgentStatus, error) {
				client := agentclient.New(internalDialer{g.dialer, g})
				defer client.Close()
				return client.Status(ctx)
			},
			HoldOpen: func() func() {
				g.sharedConn.addBackgroundTasks(1)
				s.addClients(1) // count as a client, so that a retired server waits for the update
				return func() {
					s.addClients(-1)
					g.sharedConn.addBackgroundTasks(-1)
				}
			}})
	})
}

// internalDialer is the dialer for the server's own requests to an agent.
type internalDialer struct {
	*ssh.AgentdDialer
	agent *agentdState
}

func (k internalDialer) Token(ctx context.Context, renew bool) (secret.Text, error) {
	return k.agent.internalToken(ctx, renew)
}

func (g *agentdState) recordUpdateStatus(u wire.MuxAgentUpdate, message string) {
	u.MachineID, u.StateChangedAt = g.machineID, wire.Time{Time: time.Now().UTC()}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.autoUpdateStatus = &u
	if message != "" {
		g.pendingNotice = message
	}
}

// appendPendingNotice appends the pending message in g.pendingNotice to the warning. It clears that field, so that only one client
// gets the message. The caller holds g.mu.
func (g *agentdState) appendPendingNotice(warning string) string {
	news := g.pendingNotice
	g.pendingNotice = ""
	switch {
	case news == "":
		return warning
	case warning == "":
		return news
	}
	return warning + "; " + news
}

// addBackgroundTasks adds n to the number of background tasks that use the connection.
func (w *sharedConn) addBackgroundTasks(n int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.backgroundTasks += n
	w.usedAt = time.Now()
}

func (w *sharedConn) hasBackgroundTasks() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.backgroundTasks > 0
}
