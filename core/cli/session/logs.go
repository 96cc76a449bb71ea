package session

import (
	"context"
	"io"
	"time"

	"fleet.example/fleet/core/cli/support/planeops"
	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/protocol/wire/logtext"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/text/printable"
)

type logsOptions struct {
	follow        bool
	tailLines     int
	linesSet      bool
	requestUpload bool
	waitForUpload bool
	uploadTimeout time.Duration
	timeoutGiven  bool
	showUploaded  bool
}

var logsSpec = fanout.CommandSpec{DryRunVerb: "show its log", ReadOnly: true, NeedsSSHLink: true, StreamsOutput: true}

func logsCommand(via reach.Reach) *command.Command {
	var opts logsOptions
	return &command.Command{
		Name:      "logs",
		ArgsUsage: "MACHINE…|SELECTOR",
		Summary:   "show the agent's log",
		Help: "With several machines, each line starts with the machine's name. With --jsonl, each line is an object with the text in " +
			"its data field, or in data_b64 if the text is not UTF-8. Each machine's result follows its last line. With -f, fleet " +
			"reconnects if the connection drops or the agent restarts, and continues where it left off.\n\n--request works without " +
			"SSH. The machine uploads at most 256 KiB of its log to the plane after its next check-in. For 24 hours, the machine's " +
			"owner and the plane's operators and owners can read that log with --uploaded.",
		MaxArgs: -1,
		Flags: command.Flags{
			command.Bool(&opts.follow, "f", "keep printing new lines").Alias("follow"),
			command.Int(&opts.tailLines, "n", 100, "start with the last `N` lines").Alias("lines").HiddenAlias("tail").TrackSet(&opts.linesSet),
			command.Bool(new(bool), "jsonl", "print JSON Lines").Alias("json"), // see command.Call.JSONLines
			command.Bool(&opts.requestUpload, "request", "ask the machine to upload its log to the plane"),
			command.Bool(&opts.waitForUpload, "wait", "with --request, wait for the upload and print it"),
			command.Duration(&opts.uploadTimeout, "timeout", planeops.DefaultAnswerTimeout,
				"with --wait, give up on a machine after `D`; 0 means no limit").TrackSetOutsideConfig(&opts.timeoutGiven),
			command.Bool(&opts.showUploaded, "uploaded", "print the machine's most recently uploaded log"),
		}.With(logsSpec.Flags()...),
		MuxPolicy: command.MuxPolicy{CommitPoint: command.CommitOnOutput, Accepts: opts.canRunInMux},
		Run:       factory.AdaptRun(func(ctx context.Context, c *factory.Call) error { return runLogs(ctx, c, via, opts) }),
	}
}

func (opts *logsOptions) canRunInMux(c *command.Call) bool {
	usesUpload := opts.requestUpload || opts.showUploaded
	return fanout.NamesOneMachine(c) && !opts.follow && !usesUpload
}

func (opts *logsOptions) check() error {
	switch {
	case opts.requestUpload && (opts.tailLines < 1 || opts.tailLines > wire.MaxLogLines):
		return fault.Usagef("with --request, -n must be from 1 to %d, not %d", wire.MaxLogLines, opts.tailLines)
	case opts.tailLines < 0:
		return fault.Usagef("-n must be at least 0, not %d", opts.tailLines)
	case opts.requestUpload && opts.showUploaded:
		return fault.Usagef("cannot use --request with --uploaded").WithHint("--request --wait requests the log and prints it")
	case opts.follow && (opts.requestUpload || opts.showUploaded):
		return fault.Usagef("cannot use -f with --request or --uploaded, because it requires SSH")
	case opts.waitForUpload && !opts.requestUpload:
		return fault.Usagef("--wait needs --request")
	case opts.timeoutGiven && !opts.waitForUpload:
		return fault.Usagef("--timeout needs --wait")
	}

	return nil
}

func runLogs(ctx context.Context, c *factory.Call, via reach.Reach, opts logsOptions) error {
	if err := opts.check(); err != nil {
		return err
	}
	if opts.requestUpload || opts.showUploaded {
		return runLogsViaPlane(ctx, c, opts)
	}

	selection, err := logsSpec.ParseSelection(c.Call)
	if err != nil {
		return err
	}

	machines, err := via.Select(ctx, c, selection)
	if err != nil {
		return err
	}

	if opts.follow {
		if err := checkParallelCoversAll(selection, "logs -f", machines); err != nil {
			return err
		}
	}

	show := func(ctx context.Context, one *fanout.MachineCall) (fanout.Outcome, error) {
		return printLogOverSSH(ctx, one, via, opts)
	}
	return selection.RunEach(ctx, c, machines, show, nil)
}

func printLogOverSSH(ctx context.Context, one *fanout.MachineCall, via reach.Reach, opts logsOptions) (fanout.Outcome, error) {
	agent, err := via.OpenAgentFor(ctx, one)
	if err != nil {
		return fanout.Outcome{}, err
	}
	defer agent.Close()
	if opts.follow {
		err = agent.FollowLogs(ctx, opts.tailLines, agent.PrintConnectionNotice, escapedLogWriter(one))
	} else {
		err = agent.Logs(ctx, opts.tailLines, escapedLogWriter(one))
	}
	return fanout.Outcome{AlreadyPrinted: true}, err
}

// escapedLogWriter returns the writer for the lines of a log. It escapes control characters, because the
// log contains text from the plane and from plugins.
func escapedLogWriter(one *fanout.MachineCall) io.Writer {
	if one.JSONLines {
		return one.RawOut
	}
	return printable.NewWriter(one.RawOut)
}

// runLogsViaPlane implements fleet logs --request and fleet logs --uploaded.
func runLogsViaPlane(ctx context.Context, c *factory.Call, opts logsOptions) error {
	spec := fanout.CommandSpec{DryRunVerb: "show its uploaded log", ReadOnly: true, StreamsOutput: true}
	if opts.requestUpload {
		spec = fanout.CommandSpec{DryRunVerb: "ask for its log", StreamsOutput: opts.waitForUpload, WaitsForMachines: true, NeedsMatch: true}
	}

	selection, err := spec.ParseSelection(c.Call)
	if err != nil {
		return err
	}

	_, plane, err := c.Factory.ConnectPlane()
	if err != nil {
		return err
	}

	machines, err := selection.ResolveMachines(ctx, c, planeops.PlaneFindFunc(plane))
	if err != nil {
		return err
	}

	show := func(ctx context.Context, one *fanout.MachineCall) (fanout.Outcome, error) {
		if opts.requestUpload {
			return requestLogUpload(ctx, one, plane, opts)
		}
		return printUploadedLog(ctx, one, plane, opts)
	}

	return selection.RunEach(ctx, c, machines, show, nil)
}

func requestLogUpload(ctx context.Context, one *fanout.MachineCall, plane *planeclient.Client, opts logsOptions) (fanout.Outcome, error) {
	if err := planeops.RequireSupportedAgent(ctx, plane, one.ID); err != nil {
		return fanout.Outcome{}, err
	}

	m, err := plane.RequestLogUpload(ctx, one.ID, opts.tailLines)
	if err != nil {
		return fanout.Outcome{}, err
	}

	if !opts.waitForUpload {
		m.Schema = wire.SchemaMachine
		return fanout.Outcome{JSONDocument: m, Description: "requested", PrintText: func(c *command.Call) error {
			c.Notef("%s: log requested; %s", one.DisplayName(), planeops.DescribeWhenMachineAnswers(m))
			c.Notef("to read the log, run fleet logs %s --uploaded", command.Quote(one.DisplayName()))
			return nil
		}}, nil
	}

	log, err := awaitLogUpload(ctx, one, plane, m, opts.uploadTimeout)
	if err != nil {
		return fanout.Outcome{}, err
	}

	return printUploadedLogTail(one, log, opts.tailLines)
}

// awaitLogUpload waits until the machine uploads its log. If somebody else requests the log in the meantime, the
// upload for that request is accepted too.
func awaitLogUpload(ctx context.Context, one *fanout.MachineCall, plane *planeclient.Client, m wire.Machine, limit time.Duration) (log wire.Log, err error) {
	asked := m.Requests.Logs
	name := command.Quote(one.DisplayName())
	lost := fault.New(fault.Failure, "request_lost", "the plane has no pending log request and no new log for %s", one.DisplayName()).
		WithHint("%s", one.RerunCommand(fanout.ReplaceMachineSelection(one.DisplayName())))
	if asked == nil {
		return log, lost
	}

	arrived := false
	fetch := func(ctx context.Context) (wire.Machine, error) {
		m, err := plane.Machine(ctx, one.ID)
		pending := m.Requests.Logs
		isUnanswered := pending != nil && pending.Equal(asked.Time)
		if err != nil || isUnanswered {
			return m, err
		}

		log, err = plane.LastUploadedLog(ctx, one.ID)
		if err != nil && fault.Of(err).Code != wire.CodeNotFound {
			return m, err
		}

		arrived = err == nil && !log.RequestedAt.Before(asked.Time)
		if !arrived && pending == nil {
			return m, lost
		}

		return m, nil
	}

	err = planeops.AwaitAnswer(ctx, one, m, limit, func(wire.Machine) bool { return arrived }, fetch)
	if f := fault.Of(err); f != nil && f.ExitStatus == fault.NotYet {
		err = f.WithHint("the request stays open; to read the log later, run fleet logs %s --uploaded", name)
	}

	return log, err
}

func printUploadedLog(ctx context.Context, one *fanout.MachineCall, plane *planeclient.Client, opts logsOptions) (fanout.Outcome, error) {
	m, err := plane.Machine(ctx, one.ID)
	if err != nil {
		return fanout.Outcome{}, err
	}

	log, err := plane.LastUploadedLog(ctx, one.ID)
	if f := fault.Of(err); f != nil && f.Code == wire.CodeNotFound {
		if err := planeops.RequireSupportedAgent(ctx, plane, one.ID); err != nil {
			return fanout.Outcome{}, err
		}
		if m.Requests.Logs != nil {
			f = fault.New(fault.NotYet, "not_yet", "%s has not uploaded its log yet: %s", one.DisplayName(), planeops.DescribeWhenMachineAnswers(m))
		}
		err = f.WithHint("%s", one.RerunCommand(fanout.ReplaceMachineSelection(one.DisplayName()),
			command.WithoutFlags("uploaded"), fanout.AsLogRequest(one.Call.Call)))
	}
	if err != nil {
		return fanout.Outcome{}, err
	}

	one.Notef("uploaded at %s", log.UploadedAt.DisplayLocal())
	if m.Requests.Logs != nil {
		one.Notef("a request for a newer log is pending; %s", planeops.DescribeWhenMachineAnswers(m))
	}
	if opts.linesSet {
		return printUploadedLogTail(one, log, opts.tailLines)
	}

	return printUploadedLogTail(one, log, wire.MaxLogLines)
}

// printUploadedLogTail prints the last n lines of an uploaded log. The upload can have more lines if somebody else requested it.
func printUploadedLogTail(one *fanout.MachineCall, log wire.Log, n int) (fanout.Outcome, error) {
	text := logtext.Tail([]byte(log.Text), n)
	if log.Truncated && len(text) == len(log.Text) {
		one.Notef("older lines are missing, because uploads are limited to %d KiB", wire.MaxLogBytes>>10)
	}
	_, err := escapedLogWriter(one).Write(text)
	return fanout.Outcome{AlreadyPrinted: true}, err
}
