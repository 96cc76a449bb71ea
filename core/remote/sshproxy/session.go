package sshproxy

import (
	"context"
	"errors"
	"io"
	"strings"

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
	channel        ssh.Channel
	stdout, stderr *output
	request        wire.SessionRequest // belongs to runSession once isStarted is set
	wantsAgent     bool
	isStarted      bool
	signals        chan string
	resizes        chan agentclient.TerminalSize
	outputClosed   chan struct{} // closed when ssh reports that nobody reads its output
}

func newSession(channel ssh.Channel) *session {
	// Debian's bash reads ~/.bashrc for a command only if it finds SSH_CLIENT.
	env := map[string]string{"SSH_CLIENT": "127.0.0.1 0 22", "SSH_CONNECTION": "127.0.0.1 0 127.0.0.1 22"}
	closed := make(chan struct{})
	return &session{
		channel:      channel,
		stdout:       &output{stream: channel, closed: closed},
		stderr:       &output{stream: channel.Stderr(), closed: closed, isStderr: true},
		request:      wire.SessionRequest{ID: wire.NewSessionID(), OpenStdin: true, HangUpOnDisconnect: true, Env: env},
		signals:      make(chan string, 8),
		resizes:      make(chan agentclient.TerminalSize, 1),
		outputClosed: closed,
	}
}

func (s *session) isOutputClosed() bool {
	select {
	case <-s.outputClosed:
		return true
	default:
		return false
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
	var size windowSize
	var terminal terminalRequest

	switch {
	case r.Type == "window-change" && parse(&size):
		select {
		case <-s.resizes:
		default:
		}
		s.resizes <- size.terminalSize()
	case r.Type == "signal" && parse(&word) && len(s.signals) < cap(s.signals):
		s.signals <- word.Text
	case r.Type == "eow@openssh.com" && !s.isOutputClosed():
		close(s.outputClosed)
	case r.Type == "break": // it has no effect on a pseudo-terminal
		return s.request.PTY != nil
	case s.isStarted:
		return false
	case r.Type == "pty-req" && parse(&terminal):
		s.request.PTY = terminal.pty()
	case r.Type == "env" && parse(&variable) && acceptsVariable(variable.Name):
		s.request.Env[variable.Name] = variable.Value
	case r.Type == "auth-agent-req@openssh.com", r.Type == "agent-req":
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

// note shows fleet's own text. A terminal is in raw mode.
func (s *session) note(text string) {
	if s.request.PTY != nil {
		text = strings.ReplaceAll(text, "\n", "\r\n")
	}
	io.WriteString(s.stderr, text)
}

// runSession runs the command, and reports its end as sshd does. fleet's own failure is the exit code 255.
func (p *proxy) runSession(ctx context.Context, s *session) error {
	p.runningSessions.Add(1)
	defer p.runningSessions.Add(-1)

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

	s.finish(exit)
	return err
}

// finish sends the status first, because a ControlMaster can close the channel as soon as it sees the end of the output.
func (s *session) finish(exit *frame.ExitStatus) {
	s.sendExit(exit)
	if !s.isOutputClosed() {
		s.channel.CloseWrite()
	}
}

func (s *session) sendExit(exit *frame.ExitStatus) {
	if exit.Signal == "" {
		s.channel.SendRequest("exit-status", false, ssh.Marshal(struct{ Code uint32 }{uint32(exit.Code)}))
		return
	}

	s.channel.SendRequest("exit-signal", false, ssh.Marshal(struct {
		Signal            string
		CoreDumped        bool
		Message, Language string
	}{Signal: exit.Signal, CoreDumped: exit.CoreDumped}))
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

	local := agentclient.Attachment{QuotedMachineName: p.agent.QuotedMachineName, Stdin: s.channel, Stdout: s.stdout, Stderr: s.stderr,
		Signals: s.signals, Resizes: s.resizes, FailOnOutputGap: true, PassesOnBrokenPipe: true, ConnOutlivesCommand: true}
	if pty := s.request.PTY; pty != nil {
		local.InitialSize = agentclient.TerminalSize{Rows: pty.Rows, Cols: pty.Cols, Width: pty.Width, Height: pty.Height}
		local.Stdin = io.MultiReader(s.channel, endless{ctx}) // the agent would type Ctrl-D at the end of the input, and sshd does not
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
