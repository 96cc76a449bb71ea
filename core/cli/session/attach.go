package session

import (
	"context"

	"fleet.example/fleet/core/cli/support/factory"
	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/protocol/wire/frame"
	"fleet.example/fleet/core/remote/attach"
	"fleet.example/fleet/core/remote/reach"
)

type attachOptions struct {
	machine, session string
	from             int64
	fromSet          bool
	detachKey        attach.DetachKey
	input            bool
	sshAgent         sshAgentFlag
}

func attachCommand(via reach.Reach) *command.Command {
	var opts attachOptions
	return &command.Command{
		Name:    "attach",
		Args:    "MACHINE [SESSION]",
		Summary: "connect to a session and show its output",
		Help: `SESSION is one of your names, an ID, or the start of an ID. Without it, fleet takes your only
running session, or lets you choose.

A terminal gets the latest output, and the program redraws its screen. A pipe or a file gets all
that the machine keeps, which is the last 64 MiB, and so does a terminal with --from. The
machine keeps the latest ended sessions for a week.

At a terminal, or with -i, fleet passes input to the session. To leave, press Ctrl-\ or close the
window; the program gets no input from either. Enter followed by ~. leaves too, but the program
gets the Enter. Use fleet kill to end the session.

At a terminal, fleet reconnects until you stop it. A script gives up after two minutes.`,
		Min: 1, Max: 2,
		Positional:  []*string{&opts.machine, &opts.session},
		FailureExit: fault.ExecFailure,
		Flags: command.Flags{
			command.Int(&opts.from, "from", 0, "start at output offset `N`; -1 shows only new output").SetAnywhere(&opts.fromSet),
			command.Bool(&opts.input, "i", "pass standard input to the session"),
			opts.sshAgent.flag(),
			opts.detachKey.Flag(),
			command.JSONErrorsFlag(),
		},
		Run: factory.Run(func(ctx context.Context, c *factory.Call) error { return runAttach(ctx, c, via, opts) }),
	}
}

func (opts *attachOptions) check(c *command.Call) error {
	if err := checkSession(opts.session); err != nil && len(c.Args) > 1 {
		return err
	}
	if opts.from < -1 {
		return fault.Usagef("--from %d is invalid: give an offset of 0 or more, or -1 for new output only", opts.from)
	}
	return opts.detachKey.Check()
}

func runAttach(ctx context.Context, c *factory.Call, via reach.Reach, opts attachOptions) error {
	if err := opts.check(c.Call); err != nil {
		return err
	}
	agent, err := via.Agent(ctx, c, opts.machine)
	if err != nil {
		return err
	}
	defer agent.Close()
	session, err := findSession(ctx, agent, opts.session)
	if err != nil {
		return err
	}
	return attachTo(ctx, agent, session, opts)
}

func attachTo(ctx context.Context, agent *reach.Agent, session *wire.Session, opts attachOptions) error {
	opts.session = session.ID
	running := !sessionEnded(*session)
	streams := attach.Streams{
		Session:    &opts.session,
		Input:      running && (opts.input || command.IsTerminal(agent.One.Stdin)),
		Pty:        running && session.PTY,
		HadPTY:     session.PTY,
		SSHAgent:   opts.sshAgent.forward,
		Complete:   opts.fromSet && opts.from >= 0,
		FromOldest: !opts.fromSet,
		Persist:    true,
		DetachKey:  opts.detachKey,
	}
	if session.Own {
		streams.Name = session.Name
	}
	existing := &existingSession{agent: agent, opts: opts, takesInput: streams.Input}
	return attach.Run(ctx, agent, streams, existing.transfer)
}

// existingSession is the session to which fleet attach connects.
type existingSession struct {
	agent      *reach.Agent
	opts       attachOptions
	takesInput bool
}

// transfer carries the session's input and output until it ends.
func (s *existingSession) transfer(ctx context.Context, local agentclient.Attachment) (*frame.ExitStatus, error) {
	env := map[string]string{}
	stopSSHAgent, err := s.opts.sshAgent.lend(ctx, s.agent, s.opts.session, env)
	if err != nil {
		return nil, err
	}
	defer stopSSHAgent()
	if s.opts.sshAgent.forward && s.takesInput {
		s.agent.One.Notef("if the session started without -A, run this command in the session: export SSH_AUTH_SOCK=%s", command.Quote(env["SSH_AUTH_SOCK"]))
	}
	exit, _, err := s.agent.Attach(ctx, s.opts.session, s.opts.from, local)
	return exit, err
}
