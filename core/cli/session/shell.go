package session

import (
	"context"

	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/protocol/wire/frame"
	"fleet.example/fleet/core/workstation/attach"
	"fleet.example/fleet/core/workstation/reach"
)

type shellOptions struct {
	machine  string
	sshAgent sshAgentFlag
	place    reach.WorkDir
}

func shellCommand(via reach.Reach) *command.Command {
	var opts shellOptions
	return &command.Command{
		Name:    "shell",
		Args:    "MACHINE",
		Summary: "open a login shell on a machine",
		Help:    "To disconnect, press Enter and then type ~. (a tilde and a period). The shell keeps running, and you can return to it with fleet attach. Without a terminal, the shell reads commands from standard input. The exit code is that of the shell.",
		Min:     1, Max: 1,
		Positional:  []*string{&opts.machine},
		FailureExit: fault.ExecFailure,
		Flags:       command.Flags{opts.sshAgent.flag(), command.JSONErrorsFlag()}.With(opts.place.Flags()...),
		Run:         func(ctx context.Context, c *command.Call) error { return runShell(ctx, c, via, opts) },
	}
}

func runShell(ctx context.Context, c *command.Call, via reach.Reach, opts shellOptions) error {
	if err := opts.place.Check(); err != nil {
		return err
	}
	agent, err := via.Agent(ctx, c, opts.machine)
	if err != nil {
		return err
	}
	defer agent.Close()

	shell := &loginShell{agent: agent, opts: opts, id: wire.NewSessionID(), terminal: command.IsTerminal(c.Stdin)}
	streams := attach.Streams{Session: &shell.id, Input: true, Pty: shell.terminal, Signals: true, SSHAgent: opts.sshAgent.forward}
	return attach.Run(ctx, agent, streams, shell.transfer)
}

// loginShell is the session that fleet shell starts.
type loginShell struct {
	agent    *reach.Agent
	opts     shellOptions
	id       string
	terminal bool
}

// transfer starts the shell, and carries its input and output until it ends.
func (s *loginShell) transfer(ctx context.Context, local agentclient.Attachment) (*frame.ExitStatus, error) {
	one := s.agent.One
	request := wire.SessionRequest{
		ID:        s.id,
		Shell:     true,
		Env:       sessionEnv(s.agent, nil),
		Workspace: s.opts.place.Workspace,
		Dir:       s.opts.place.Dir,
	}
	if s.terminal {
		request.PTY = &wire.PTY{Term: one.Getenv("TERM"), Rows: local.Size.Rows, Cols: local.Size.Cols}
	}
	stopSSHAgent, err := s.opts.sshAgent.lend(ctx, s.agent, s.id, request.Env)
	if err != nil {
		return nil, err
	}
	defer stopSSHAgent()
	ctx = reach.ShowPrepare(ctx, one.Call, one, request.Workspace)
	_, exit, err := s.agent.Run(ctx, request, local)
	if fault.CodeOf(err) != wire.CodeOrderAlone || !s.terminal {
		return exit, err
	}
	one.Notef("fleet: warning: an order needs %s for itself; your work can disturb it, and the machine may reboot", one.Label())
	request.BesideOrder = true
	_, exit, err = s.agent.Run(ctx, request, local)
	if fault.CodeOf(err) == wire.CodeOrderAlone {
		err = fault.Of(err).WithHint("this agent is too old for a shell beside such an order; fleet run --repair still works")
	}
	return exit, err
}
