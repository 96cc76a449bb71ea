package steps

import (
	"context"
	"net"
	"path"
	"slices"
	"time"

	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/client/mint"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/socket"
)

// OpenAgent connects to the local agentd.
func (l localConnection) OpenAgent(ctx context.Context, d agentpath.Dirs) (Agent, error) {
	c := agentclient.New(runtimeDirDialer(d.Runtime))
	if err := c.PrefetchToken(ctx); err != nil {
		return nil, err
	}
	if l.ownSessionID != "" {
		// Verify l.ownSessionID: the session may have ended, or may belong to another installation.
		if s, err := c.Session(ctx, l.ownSessionID); err == nil && s.State == wire.SessionRunning {
			return inSessionAgent{NewClientAgent(c), s.ID}, nil
		}
	}
	return NewClientAgent(c), nil
}

// inSessionAgent wraps an Agent when this program itself runs in an agentd session. It excludes the program's own
// session from the running sessions.
type inSessionAgent struct {
	Agent
	ownSessionID string // the session's ID
}

func (a inSessionAgent) Sessions(ctx context.Context) (*wire.Sessions, error) {
	list, err := a.Agent.Sessions(ctx)
	if err != nil {
		return nil, err
	}

	list.Sessions = slices.DeleteFunc(list.Sessions, func(s wire.Session) bool { return s.ID == a.ownSessionID })
	return list, nil
}

func (a inSessionAgent) Status(ctx context.Context) (wire.AgentStatus, error) {
	st, err := a.Agent.Status(ctx)
	st.ActiveSessions = max(0, st.ActiveSessions-1)
	return st, err
}

// RestartAsVersion defers the update only if other sessions are running. It cannot leave that decision to agentd, which would
// also count this program's own session. A session that starts just after the decision survives the update (R34).
func (a inSessionAgent) RestartAsVersion(ctx context.Context, id string, besideSessions bool) error {
	st, err := a.Status(ctx)
	if err != nil {
		return err
	}
	return a.Agent.RestartAsVersion(ctx, id, besideSessions || st.ActiveSessions+st.BusyWorkspaces == 0)
}

// runtimeDirDialer is the directory of agentd's sockets on this machine. It implements agentclient.Dialer.
type runtimeDirDialer string

func (d runtimeDirDialer) Dial(ctx context.Context) (net.Conn, error) {
	return d.dial(ctx, agentpath.AgentSocket)
}

func (d runtimeDirDialer) dial(ctx context.Context, name string) (net.Conn, error) {
	c, err := socket.DialPrivate(ctx, path.Join(string(d), name))
	if err != nil {
		return nil, err
	}
	return c, nil
}

func (d runtimeDirDialer) Token(ctx context.Context, _ bool) (secret.Text, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	dial := func(ctx context.Context) (net.Conn, error) { return d.dial(ctx, agentpath.MintSocket) }
	minted, err := mint.RequestToken(ctx, dial, wire.MintTokenRequest{})
	return secret.FromString(minted.Token), err
}
