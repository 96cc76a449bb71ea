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

type attachOptions struct {
	machine, session string
	from             int64
	input            bool
	sshAgent         sshAgentFlag
}

func attachCommand(via reach.Reach) *command.Command {
	var opts attachOptions
	return &command.Command{
		Name:    "attach",
		Args:    "MACHINE SESSION",
		Summary: "connect to a session and show its output",
		Help: `fleet shows all output that the machine keeps, or the output after the offset --from. The
machine keeps the last 64 MiB of a running session. It keeps the latest ended sessions for a
week. While somebody follows a command, as fleet exec does, the command waits at that limit
until its output is read, so that no output is lost.

On a terminal, or with -i, fleet passes input to the session. If the session has a terminal, Enter
followed by ~. disconnects. An interrupt also disconnects and does not end the session. Use fleet kill to end it.`,
		Min: 2, Max: 2,
		Positional:  []*string{&opts.machine, &opts.session},
		FailureExit: fault.ExecFailure,
		Flags: command.Flags{
			command.Int(&opts.from, "from", 0, "start at output offset `N`; -1 shows only new output"),
			command.Bool(&opts.input, "i", "pass standard input to the session"),
			opts.sshAgent.flag(),
			command.JSONErrorsFlag(),
		},
		Run: func(ctx context.Context, c *command.Call) error { return runAttach(ctx, c, via, opts) },
	}
}

func (opts *attachOptions) check() error {
	if err := checkSession(opts.session); err != nil {
		return err
	}
	if opts.from < -1 {
		return fault.Usagef("--from %d is invalid: give an offset of 0 or more, or -1 for new output only", opts.from)
	}
	return nil
}

func runAttach(ctx context.Context, c *command.Call, via reach.Reach, opts attachOptions) error {
	if err := opts.check(); err != nil {
		return err
	}
	agent, err := via.Agent(ctx, c, opts.machine)
	if err != nil {
		return err
	}
	defer agent.Close()
	session, err := agent.Session(ctx, opts.session)
	if err != nil {
		return err
	}

	running := session.State == wire.SessionRunning
	streams := attach.Streams{
		Session:  &opts.session,
		Input:    running && (opts.input || command.IsTerminal(c.Stdin)),
		Pty:      running && session.PTY,
		HadPTY:   session.PTY,
		SSHAgent: opts.sshAgent.forward,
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
