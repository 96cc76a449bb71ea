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
// finish. The caller holds a.mu.
func (a *agentdState) startAutoUpdate(version string) {
	s := a.server
	if s.AutoUpdate == nil || a.autoUpdateStarted || a.firstHello.RelayPass != nil {
		return
	}

	a.autoUpdateStarted = true
	s.wg.Go(func() { // this goroutine ends when the connection ends
		ctx, cancel := context.WithCancel(context.Background())
		defer cancel()

		s.wg.Go(func() { // this goroutine ends when the connection ends, or when s.AutoUpdate returns
			select {
			case <-a.conn.Done():
				cancel()
			case <-ctx.Done():
			}
		})

		s.AutoUpdate(ctx, UpdateTarget{Hello: a.firstHello, Conn: a.conn, AgentVersion: version, ReportProgress: a.recordUpdateStatus,
			AgentStatus: func(ctx context.Context) (*wire.AgentStatus, error) {
				client := agentclient.New(internalDialer{a.dialer, a})
				defer client.Close()
				return client.Status(ctx)
			},
			HoldOpen: func() func() {
				a.sharedConn.addBackgroundTasks(1)
				s.addClients(1) // count as a client, so that a retired server waits for the update
				return func() {
					s.addClients(-1)
					a.sharedConn.addBackgroundTasks(-1)
				}
			}})
	})
}

// internalDialer is the dialer for the server's own requests to an agent.
type internalDialer struct {
	*ssh.AgentdDialer
	agent *agentdState
}

func (d internalDialer) Token(ctx context.Context, renew bool) (secret.Text, error) {
	return d.agent.internalToken(ctx, renew)
}

func (a *agentdState) recordUpdateStatus(u wire.MuxAgentUpdate, message string) {
	u.MachineID, u.StateChangedAt = a.machineID, wire.Time{Time: time.Now().UTC()}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.autoUpdateStatus = &u
	if message != "" {
		a.pendingNotice = message
	}
}

// appendPendingNotice appends the pending message in a.pendingNotice to the warning. It clears that field, so that only one client
// gets the message. The caller holds a.mu.
func (a *agentdState) appendPendingNotice(warning string) string {
	news := a.pendingNotice
	a.pendingNotice = ""
	switch {
	case news == "":
		return warning
	case warning == "":
		return news
	}
	return warning + "; " + news
}

// addBackgroundTasks adds n to the number of background tasks that use the connection.
func (s *sharedConn) addBackgroundTasks(n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.backgroundTasks += n
	s.usedAt = time.Now()
}

func (s *sharedConn) hasBackgroundTasks() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.backgroundTasks > 0
}
