package cli

import (
	"context"
	"io"
	"os/signal"
	"path/filepath"
	"syscall"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire/frame"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/socket"
	"fleet.example/fleet/core/system/stdio"
)

type bridgeOptions struct {
	useMintSocket bool
}

func bridgeCommand() *command.Command {
	var opts bridgeOptions
	return &command.Command{Name: "bridge", Summary: "connect standard input and output to the agent's socket",
		Flags: command.Flags{command.Bool(&opts.useMintSocket, "mint", "connect to the socket that creates tokens")},
		Run: withDirs(func(ctx context.Context, c *command.Call, d agentpath.Dirs) error {
			name := agentpath.AgentSocket
			if opts.useMintSocket {
				name = agentpath.MintSocket
			}
			return runBridge(ctx, c, filepath.Join(d.Runtime, name))
		})}
}

// runBridge copies data in both directions, and passes the end of its input on as a half-close. Only frames can pass on the
// agent's half-close, so without them the bridge exits at that point.
func runBridge(ctx context.Context, c *command.Call, path string) error {
	agent, err := dialAgent(ctx, path)
	if err != nil {
		return fault.New(fault.Unreachable, "not_running", "cannot reach agentd: %w", err)
	}
	defer agent.Close()

	out := c.Stdout.Raw()
	if c.Getenv(frame.BridgeVariable) == "" {
		ended := make(chan struct{})
		client := bridgeClient{Reader: c.Stdin, halfCloser: plainOutput{out, ended}, stdout: out}
		return socket.HopSplice{Hop: client, Far: agent, FarLost: ended}.Run()
	}

	// fleet sends SIGTERM when it closes the stream. Under dropbear, the output stays open until the bridge exits.
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGTERM)
	defer stop()

	client := bridgeClient{Reader: c.Stdin, halfCloser: &frame.BridgeWriter{W: out}, stdout: out}
	return socket.HopSplice{Hop: client, Far: agent, HopGone: ctx.Done()}.Run()
}

type halfCloser interface {
	io.Writer
	CloseWrite() error
}

// bridgeClient is the bridge's standard input and output.
type bridgeClient struct {
	io.Reader
	halfCloser
	stdout io.Writer
}

// SyscallConn lets socket.HopSplice see that nothing reads the output any more.
func (b bridgeClient) SyscallConn() (syscall.RawConn, error) {
	return socket.RawConn(stdio.UnwrapForChild(b.stdout))
}

// plainOutput is an output without frames.
type plainOutput struct {
	io.Writer
	ended chan<- struct{}
}

func (p plainOutput) CloseWrite() error {
	close(p.ended)
	return nil
}
