package session

import (
	"cmp"
	"context"

	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/protocol/wire/frame"
	"fleet.example/fleet/core/remote/attach"
	"fleet.example/fleet/core/remote/reach"
)

type shellOptions struct {
	machine     string
	sshAgent    sshAgentFlag
	sessionName sessionNameFlag
	detachKey   attach.DetachKey
	workDir     reach.WorkDirFlags
}

func shellCommand(via reach.Reach) *command.Command {
	var opts shellOptions
	return &command.Command{
		Name:      "shell",
		ArgsUsage: "MACHINE",
		Summary:   "open a login shell; fleet ssh also runs commands, as ssh does",
		Help:      "To detach, press Ctrl-\\ or close the window. The shell keeps running. To reattach, repeat the command with the same --name, or use fleet attach; see its help for details. Without a terminal, the shell reads commands from standard input. fleet exits with the shell's exit code.",
		MinArgs:   1, MaxArgs: 1,
		Positional:          []*string{&opts.machine},
		FailureExitOverride: fault.ExecFailure,
		Flags: command.Flags{
			opts.sessionName.flag("reattach to your running session `NAME`, or start a shell with that name"),
			opts.sshAgent.flag(),
			opts.detachKey.Flag(),
			command.JSONErrorsFlag(),
		}.With(opts.workDir.Flags()...),
		Run: factory.AdaptRun(func(ctx context.Context, c *factory.Call) error { return runShell(ctx, c, via, opts) }),
	}
}

func runShell(ctx context.Context, c *factory.Call, via reach.Reach, opts shellOptions) error {
	if err := cmp.Or(opts.workDir.Check(), opts.sessionName.check(), opts.detachKey.Check()); err != nil {
		return err
	}

	agent, err := via.OpenAgent(ctx, c, opts.machine)
	if err != nil {
		return err
	}
	defer agent.Close()

	err = startOrReattach(ctx, c.Call, agent, opts)
	if fault.CodeOf(err) == wire.CodeExists { // another window may have started the shell just now
		err = startOrReattach(ctx, c.Call, agent, opts)
	}

	return err
}

func startOrReattach(ctx context.Context, c *command.Call, agent *reach.Agent, opts shellOptions) error {
	shell := &loginShell{agent: agent, opts: opts, sessionID: wire.NewSessionID(), hasTerminal: command.IsTerminal(c.Stdin)}
	switch namesake, err := opts.sessionName.latestSession(ctx, agent); {
	case err != nil:
		return err
	case namesake == nil:
	case sessionEnded(*namesake):
		shell.reuseInterruptedWorkspace(ctx, namesake)
	case !shell.hasTerminal: // a script would type into whatever runs there
		return errNameTaken(agent, namesake)
	case opts.workDir.Workspace != "" && opts.workDir.Workspace != namesake.Workspace:
		return errNameTaken(agent, namesake)
	default:
		return attachTo(ctx, agent, namesake, attachOptions{sshAgent: opts.sshAgent, detachKey: opts.detachKey})
	}

	streams := attach.Options{SessionID: &shell.sessionID, ForwardInput: true, HasPTY: shell.hasTerminal,
		ForwardSignals: true, ForwardsSSHAgent: opts.sshAgent.forward}
	streams.SessionName = opts.sessionName.value
	streams.DetachKey = opts.detachKey
	return attach.Run(ctx, agent, streams, shell.streamIO)
}

// loginShell is the session that fleet shell starts.
type loginShell struct {
	agent       *reach.Agent
	opts        shellOptions
	sessionID   string
	hasTerminal bool
}

// reuseInterruptedWorkspace continues in the workspace of the previous session with the same name, if a reboot or a crash
// has ended it.
func (s *loginShell) reuseInterruptedWorkspace(ctx context.Context, previous *wire.Session) {
	wasInterrupted := previous.State == wire.SessionGone || previous.CutOffReason == wire.OrderShutDown
	if !wasInterrupted || !s.hasTerminal {
		return
	}

	one := s.agent.MachineCall
	one.Notef("fleet: a reboot or crash ended the previous session %s; to read its output: %s",
		previous.Name, command.Quote("fleet", "attach", "--text", one.DisplayName(), previous.ID))
	if previous.Workspace == "" || s.opts.workDir != (reach.WorkDirFlags{}) {
		return
	}

	if _, err := s.agent.Workspace(ctx, previous.Workspace); err == nil { // it may have been removed since
		s.opts.workDir.Workspace = previous.Workspace
		one.Notef("fleet: starting a new shell in its workspace, %s", previous.Workspace)
	}
}

// streamIO starts the shell, and carries its input and output until it ends.
func (s *loginShell) streamIO(ctx context.Context, local agentclient.Attachment) (*frame.ExitStatus, error) {
	one := s.agent.MachineCall
	request := wire.SessionRequest{
		ID:         s.sessionID,
		Name:       s.opts.sessionName.value,
		LoginShell: true,
		Env:        sessionEnv(s.agent, nil, s.hasTerminal),
		Workspace:  s.opts.workDir.Workspace,
		Dir:        s.opts.workDir.Dir,
	}

	if s.hasTerminal {
		request.PTY = &wire.PTY{Term: one.Getenv("TERM"), Rows: local.InitialSize.Rows, Cols: local.InitialSize.Cols}
	}

	stopSSHAgent, err := s.opts.sshAgent.startForwarding(ctx, s.agent, s.sessionID, request.Env)
	if err != nil {
		return nil, err
	}
	defer stopSSHAgent()

	ctx = reach.WithPrepareScriptOutput(ctx, one.Call.Call, one, request.Workspace)
	_, exit, err := s.agent.RunSession(ctx, request, local)
	if fault.CodeOf(err) != wire.CodeOrderAlone || !s.hasTerminal {
		return exit, err
	}

	one.Notef("fleet: warning: an order needs exclusive use of %s; your work may interfere with it, and the machine may reboot", one.DisplayName())
	request.BesideExclusiveOrder = true
	_, exit, err = s.agent.RunSession(ctx, request, local)
	return exit, err
}
