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
// quick). Until Begin succeeds, the mux must not start a session or change anything. If
// the mux ends after Begin, the client can continue the command by itself.
type MuxClient interface {
	Connector
	// IsConnected reports whether the mux has an open SSH connection to the host with this alias.
	IsConnected(alias string) bool
	// SetMachine passes the machine's ID to the client, before Begin.
	SetMachine(id string) error
	// Begin is called just before the session starts. "input" says whether the command reads standard input.
	// Begin returns the session's ID and context. If the client cannot write the output, the context is
	// canceled with agentclient.ErrOutput as its cause.
	Begin(ctx context.Context, input bool) (session string, sessionCtx context.Context, err error)
	// Stderr returns the writer for the session's standard error. fleet's own messages must go to
	// command.Call.Stderr instead, because the client adds every byte written here to its output offset.
	Stderr() io.Writer
	// ClientStreams describes the streams of the client process.
	ClientStreams() frontend.StreamFlags
	// NoticeIfInputWriter returns a writer for a message that the client prints once, and only if its standard input has data.
	NoticeIfInputWriter() io.Writer
	// ReportGap reports that n bytes of the session's output are missing.
	ReportGap(n int64)
	// Flush sends the buffered output to the client.
	Flush() error
	// EnableStreaming makes the mux call Begin automatically when its output buffer fills up. Without EnableStreaming,
	// overflowing the buffer before Begin is an error.
	EnableStreaming()
}

// BeginSession connects to the agent, and then tells the client process that the session starts now.
func BeginSession(ctx context.Context, client MuxClient, a *Agent, req *wire.SessionRequest) (context.Context, error) {
	if err := a.PrefetchToken(ctx); err != nil {
		return nil, err
	}
	if err := client.SetMachine(a.Target.ID()); err != nil {
		return nil, err
	}

	session, sessionCtx, err := client.Begin(ctx, req.Stdin)
	req.ID = session
	return sessionCtx, err
}

// IsSameForAllProcesses reports whether every process reads the same content from path. It returns false for a
// FIFO, and for a path that names a file descriptor, such as /dev/stdin.
func IsSameForAllProcesses(path string) bool {
	st, err := os.Stat(path)
	return err == nil && st.Mode().IsRegular() && !strings.HasPrefix(path, "/dev/") && !strings.HasPrefix(path, "/proc/")
}
