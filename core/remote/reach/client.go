package reach

import (
	"context"
	"io"
	"os"
	"strings"

	"fleet.example/fleet/core/mux/frontend"
	"fleet.example/fleet/core/protocol/wire"
)

// MuxClient represents the client process on whose behalf the mux runs a command (see package
// frontend). Until BeginSession succeeds, the mux must not start a session or change anything. If
// the mux ends after BeginSession, the client can continue the command by itself.
type MuxClient interface {
	Connector
	// HasConnToAlias reports whether the mux has an open SSH connection to the host with this alias.
	HasConnToAlias(alias string) bool
	// SendMachineID passes the machine's ID to the client, before BeginSession.
	SendMachineID(id string) error
	// BeginSession is called just before the session starts. "input" says whether the command reads standard input.
	// BeginSession returns the session's ID and context. If the client cannot write the output, the context is
	// canceled with agentclient.ErrOutputWrite as its cause.
	BeginSession(ctx context.Context, input bool) (session string, sessionCtx context.Context, err error)
	// Stderr returns the writer for the session's standard error. fleet's own messages must go to
	// command.Call.Stderr instead, because the client adds every byte written here to its output offset.
	Stderr() io.Writer
	// ClientStreams describes the streams of the client process.
	ClientStreams() frontend.StreamFlags
	// ReportOutputGap reports that n bytes of the session's output are missing.
	ReportOutputGap(n int64)
	// Flush sends the buffered output to the client.
	Flush() error
	// EnableAutoBegin makes the mux call BeginSession automatically when its output buffer fills up. Without EnableAutoBegin,
	// overflowing the buffer before BeginSession is an error.
	EnableAutoBegin()
}

// BeginSession connects to the agent, and then tells the client process that the session starts now.
func BeginSession(ctx context.Context, client MuxClient, a *Agent, req *wire.SessionRequest) (context.Context, error) {
	if err := a.PrefetchToken(ctx); err != nil {
		return nil, err
	}
	if err := client.SendMachineID(a.Target.ID()); err != nil {
		return nil, err
	}

	session, sessionCtx, err := client.BeginSession(ctx, req.OpenStdin)
	req.ID = session
	return sessionCtx, err
}

// IsProcessIndependentFile reports whether every process reads the same content from path. It returns false for a
// FIFO, and for a path that names a file descriptor, such as /dev/stdin.
func IsProcessIndependentFile(path string) bool {
	st, err := os.Stat(path)
	return err == nil && st.Mode().IsRegular() && !strings.HasPrefix(path, "/dev/") && !strings.HasPrefix(path, "/proc/")
}
