package sshproxy

import (
	"context"
	"errors"
	"io"
	"strings"
	"sync/atomic"
	"syscall"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/protocol/wire/frame"
	"fleet.example/fleet/core/remote/attach"
	"fleet.example/fleet/core/remote/reach"
)

// session is a session channel (RFC 4254, section 6).
type session struct {
	ssh.Channel
	request      wire.SessionRequest // belongs to runSession once isStarted is set
	wantsAgent   bool
	isStarted    bool
	signals      chan string
	resizes      chan agentclient.TerminalSize
	outputClosed atomic.Bool
}

func newSession(channel ssh.Channel) *session {
	// Debian's bash reads ~/.bashrc for a command only if it finds SSH_CLIENT.
	env := map[string]string{"SSH_CLIENT": "127.0.0.1 0 22", "SSH_CONNECTION": "127.0.0.1 0 127.0.0.1 22"}
	return &session{
		Channel: channel,
		request: wire.SessionRequest{ID: wire.NewSessionID(), OpenStdin: true, HangUpOnDisconnect: true, Env: env},
		signals: make(chan string, 8),
		resizes: make(chan agentclient.TerminalSize, 1),
	}
}

func (p *proxy) serveSession(ctx context.Context, request ssh.NewChannel) error {
	channel, requests, err := request.Accept()
	if err != nil {
		return err
	}
	defer channel.Close()

	s := newSession(channel)
	open, hangUp := context.WithCancel(ctx)
	defer hangUp()
	started := make(chan struct{})
	go func() { // this goroutine ends with the channel
		defer hangUp()
		for r := range requests {
			wasStarted := s.isStarted
			r.Reply(s.handle(r), nil)
			if s.isStarted && !wasStarted {
				close(started)
			}
		}
	}()

	select {
	case <-open.Done():
		return nil
	case <-started:
		return p.runSession(open, s)
	}
}

// handle reports whether it accepts a request. It must not block, because that would stop all channels.
func (s *session) handle(r *ssh.Request) bool {
	parse := func(into any) bool { return ssh.Unmarshal(r.Payload, into) == nil }
	var word struct{ Text string }
	var variable struct{ Name, Value string }
	var size struct{ Cols, Rows, Width, Height uint32 }
	var pty struct {
		Term                      string
		Cols, Rows, Width, Height uint32
		Modes                     string
	}

	switch {
	case r.Type == "window-change" && parse(&size):
		select {
		case <-s.resizes:
		default:
		}
		s.resizes <- agentclient.TerminalSize{Rows: uint16(size.Rows), Cols: uint16(size.Cols)}
	case r.Type == "signal" && parse(&word) && len(s.signals) < cap(s.signals):
		s.signals <- word.Text
	case r.Type == "eow@openssh.com":
		s.outputClosed.Store(true)
	case s.isStarted:
		return false
	case r.Type == "pty-req" && parse(&pty):
		s.request.PTY = &wire.PTY{Term: pty.Term, Rows: uint16(pty.Rows), Cols: uint16(pty.Cols)}
	case r.Type == "env" && parse(&variable) && acceptsVariable(variable.Name):
		s.request.Env[variable.Name] = variable.Value
	case r.Type == "auth-agent-req@openssh.com":
		s.wantsAgent = true
	case r.Type == "shell":
		s.request.LoginShell, s.isStarted = true, true
	case r.Type == "exec" && parse(&word):
		s.request.Argv, s.isStarted = reach.ShellArgv(word.Text), true
	case r.Type == "subsystem" && parse(&word) && word.Text == "sftp":
		s.request.Argv, s.isStarted = reach.SFTPArgv(), true
	default:
		return false
	}
	return true
}

// acceptsVariable stands for sshd's AcceptEnv. With SendEnv *, ssh offers HOME, PATH and the user's secrets too.
func acceptsVariable(name string) bool {
	return strings.HasPrefix(name, "LC_") || name == "LANG" || name == "COLORTERM" || name == "NO_COLOR" || name == "GIT_PROTOCOL"
}

// Write fails as a pipe does once ssh has said that nobody reads its output.
func (s *session) Write(b []byte) (int, error) {
	if s.outputClosed.Load() {
		return 0, syscall.EPIPE
	}
	return s.Channel.Write(b)
}

// note shows fleet's own text. A terminal is in raw mode.
func (s *session) note(text string) {
	if s.request.PTY != nil {
		text = strings.ReplaceAll(text, "\n", "\r\n")
	}
	io.WriteString(s.Stderr(), text)
}

// runSession runs the command, and reports its end as sshd does. fleet's own failure is the exit code 255.
func (p *proxy) runSession(ctx context.Context, s *session) error {
	exit, err := p.followSession(ctx, s)
	switch {
	case attach.IsOutputClosed(err):
		exit = &frame.ExitStatus{Signal: "PIPE"}
		err = nil
	case err != nil:
	case exit.SessionHostGone, exit.EndedByShutdown:
		err = errors.New("a reboot or crash ended the session")
	case exit.StartError != "":
		err = errors.New(exit.StartError)
	}
	if err != nil {
		s.note(p.Describe(err))
		exit = &frame.ExitStatus{Code: fault.ExecFailure}
	}

	s.CloseWrite()
	if exit.Signal == "" {
		s.SendRequest("exit-status", false, ssh.Marshal(struct{ Code uint32 }{uint32(exit.Code)}))
		return err
	}

	s.SendRequest("exit-signal", false, ssh.Marshal(struct {
		Signal            string
		CoreDumped        bool
		Message, Language string
	}{Signal: exit.Signal, CoreDumped: exit.CoreDumped}))
	return nil
}

func (p *proxy) followSession(ctx context.Context, s *session) (*frame.ExitStatus, error) {
	if s.wantsAgent {
		socket, stop, err := p.agent.LendSSHAgent(ctx, s.request.ID, p.dialSSHAgent)
		if err != nil {
			return nil, err
		}
		defer stop()
		s.request.Env["SSH_AUTH_SOCK"] = socket
	}

	local := agentclient.Attachment{QuotedMachineName: p.agent.QuotedMachineName, Stdin: s, Stdout: s, Stderr: s.Stderr(),
		Signals: s.signals, Resizes: s.resizes, FailOnOutputGap: true, ConnOutlivesCommand: true}
	if pty := s.request.PTY; pty != nil {
		local.InitialSize = agentclient.TerminalSize{Rows: pty.Rows, Cols: pty.Cols}
		local.Stdin = io.MultiReader(s, endless{ctx}) // the agent would type Ctrl-D at the end of the input, and sshd does not
		local.OnNotice = func(text string) { s.note("\n" + p.Describe(errors.New(text))) }
	}

	_, exit, err := p.agent.RunSession(ctx, s.request, local)
	return exit, err
}

func (p *proxy) dialSSHAgent(context.Context) (io.ReadWriteCloser, error) {
	channel, requests, err := p.conn.OpenChannel("auth-agent@openssh.com", nil)
	if err == nil {
		go ssh.DiscardRequests(requests) // this goroutine ends with the channel
	}
	return channel, err
}

// endless is an input without data that ends with its context.
type endless struct{ ctx context.Context }

func (e endless) Read([]byte) (int, error) {
	<-e.ctx.Done()
	return 0, agentclient.ErrDetached
}
