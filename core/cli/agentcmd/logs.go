package agentcmd

import (
	"context"
	"io"

	"fleet.example/fleet/core/agentclient"
	"fleet.example/fleet/core/cli/ask"
	"fleet.example/fleet/core/cli/reach"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/planeclient"
	"fleet.example/fleet/core/printable"
	"fleet.example/fleet/core/wire"
	"fleet.example/fleet/core/wire/logtext"
)

func logsCommand(via reach.Reach) *command.Command {
	spec := fanout.Spec{Does: "show its log", Linked: true, Streams: true}
	return &command.Command{Name: "logs", Mux: command.Mux{Begins: command.BeginsWithOutput, Only: func(c *command.Call) bool {
		return len(c.Args) > 0 && !c.Bool("f") && !c.Bool("request") && !c.Bool("uploaded")
	}},
		Args: "MACHINE|SELECTOR", Summary: "show the log of the agent", Max: 1,
		Help: "With several machines, each line starts with the machine's name. With --jsonl, each line is an object with the text in its data field, " +
			"or in data_b64 if the text is not UTF-8. Each machine's result follows its last line. With -f, fleet connects " +
			"again after a lost connection or a restart of the agent, and continues where the log stopped.\n\n" +
			"--request needs no SSH. The machine uploads at most 256 KiB of its log to the plane after its next check. " +
			"For 24 hours, the machine's owner and the owners of the plane can read that log with --uploaded.",
		Flags: append(command.Flags{
			command.Bool(nil, "f", "keep printing new lines").Alias("follow"),
			command.Int[int](nil, "n", 100, "start with the last `N` lines").Alias("lines"),
			command.Bool(nil, "jsonl", "print JSON Lines"),
			command.Bool(nil, "request", "ask the machine to upload its log to the plane"),
			command.Bool(nil, "wait", "with --request, wait for the upload and print it"),
			command.Duration(nil, "timeout", ask.AnswerWait, "with --wait, give up on a machine after `D`; 0 means no limit"),
			command.Bool(nil, "uploaded", "print the log that the machine uploaded last"),
		}, spec.Flags()...),
		Run: func(ctx context.Context, c *command.Call) error {
			if err := checkLogFlags(c); err != nil {
				return err
			}
			if c.Bool("request") || c.Bool("uploaded") {
				return logsAtPlane(ctx, c)
			}
			sel, err := spec.Parse(c)
			if err != nil {
				return err
			}
			machines, err := sel.Machines(ctx, c, via.Find)
			if err == nil && sel.Many() && c.Bool("f") {
				err = reach.CheckAllAtOnce(c, "logs -f", machines)
			}
			if err != nil {
				return err
			}
			return sel.Each(ctx, c, machines, reach.PerAgent(via, func(ctx context.Context, o *fanout.One, t reach.Target, a *agentclient.Client) (fanout.Outcome, error) {
				out := logOutput(o)
				if c.Bool("f") {
					return fanout.Outcome{Printed: true}, a.FollowLogs(ctx, c.Int("n"), reach.ConnectionNotes(c, t), out)
				}
				return fanout.Outcome{Printed: true}, a.Logs(ctx, c.Int("n"), out)
			}), nil)
		}}
}

func checkLogFlags(c *command.Call) error {
	n, request := c.Int("n"), c.Bool("request")
	switch {
	case request && (n < 1 || n > wire.MaxLogLines):
		return fault.Usagef("with --request, -n must be from 1 to %d, not %d", wire.MaxLogLines, n)
	case n < 0:
		return fault.Usagef("-n must be at least 0, not %d", n)
	case request && c.Bool("uploaded"):
		return fault.Usagef("--request and --uploaded exclude each other").WithHint("--request --wait asks for the log and prints it")
	case c.Bool("f") && (request || c.Bool("uploaded")):
		return fault.Usagef("-f needs SSH, so it does not work with --request or --uploaded")
	case c.Bool("wait") && !request:
		return fault.Usagef("--wait needs --request")
	case c.Given("timeout") && !c.Bool("wait"):
		return fault.Usagef("--timeout needs --wait")
	}
	return nil
}

// logOutput returns the writer for the lines of a log. It escapes control characters, because the
// log contains text from the plane and from plugins.
func logOutput(o *fanout.One) io.Writer {
	if o.JSONLines {
		return o.Out
	}
	return printable.Lines(o.Out)
}

// logsAtPlane implements fleet logs --request and fleet logs --uploaded.
func logsAtPlane(ctx context.Context, c *command.Call) error {
	spec, do := fanout.Spec{Does: "show its uploaded log", Streams: true}, showUploaded
	if c.Bool("request") {
		spec, do = fanout.Spec{Does: "ask for its log", Streams: c.Bool("wait")}, requestLog
	}
	sel, err := spec.Parse(c)
	if err != nil {
		return err
	}
	return ask.OnPlane(c, func(p *planeclient.Client) error {
		machines, err := sel.Machines(ctx, c, ask.FindAtPlane(p))
		if err != nil {
			return err
		}
		return sel.Each(ctx, c, machines, func(ctx context.Context, o *fanout.One) (fanout.Outcome, error) { return do(ctx, o, p) }, nil)
	})
}

func requestLog(ctx context.Context, o *fanout.One, p *planeclient.Client) (fanout.Outcome, error) {
	if err := ask.RequireAnswers(ctx, p, o.ID, wire.RequestLogs); err != nil {
		return fanout.Outcome{}, err
	}
	m, err := p.AskForLog(ctx, o.ID, o.Int("n"))
	if err != nil {
		return fanout.Outcome{}, err
	}
	if !o.Bool("wait") {
		m.Schema = wire.SchemaMachine
		return fanout.Outcome{Document: m, Words: "requested", Show: func(c *command.Call) error {
			c.Notef("%s: the log is requested; %s", o.Label(), ask.WhenAnswered(m))
			c.Notef("to read the log, run fleet logs %s --uploaded", command.Quote(o.Label()))
			return nil
		}}, nil
	}
	log, err := awaitLog(ctx, o, p, m)
	if err != nil {
		return fanout.Outcome{}, err
	}
	return printLog(o, log, o.Int("n"))
}

// awaitLog waits until the machine uploads its log. If somebody else requests the log in the meantime, the
// upload for that request is accepted too.
func awaitLog(ctx context.Context, o *fanout.One, p *planeclient.Client, m wire.Machine) (log wire.Log, err error) {
	asked, arrived := m.Requests.Logs, false
	name := command.Quote(o.Label())
	lost := fault.New(fault.Failure, "request_lost", "the plane has no pending log request and no new log for %s", o.Label()).
		WithHint("fleet logs %s --request --wait", name)
	if asked == nil {
		return log, lost
	}
	err = ask.AwaitAnswer(ctx, o, m, o.Span("timeout"), func(wire.Machine) bool { return arrived }, func(ctx context.Context) (wire.Machine, error) {
		m, err := p.Machine(ctx, o.ID)
		open := m.Requests.Logs
		if err != nil || open != nil && open.Equal(asked.Time) {
			return m, err
		}
		log, err = p.Log(ctx, o.ID)
		if err != nil && fault.Of(err).Code != wire.CodeNotFound {
			return m, err
		}
		if arrived = err == nil && !log.RequestedAt.Before(asked.Time); !arrived && open == nil {
			return m, lost
		}
		return m, nil
	})
	if f := fault.Of(err); f != nil && f.Exit == fault.NotYet {
		err = f.WithHint("the request stays open; to read the log later, run fleet logs %s --uploaded", name)
	}
	return log, err
}

func showUploaded(ctx context.Context, o *fanout.One, p *planeclient.Client) (fanout.Outcome, error) {
	m, err := p.Machine(ctx, o.ID)
	if err != nil {
		return fanout.Outcome{}, err
	}
	log, err := p.Log(ctx, o.ID)
	if f := fault.Of(err); f != nil && f.Code == wire.CodeNotFound {
		if err := ask.RequireAnswers(ctx, p, o.ID, wire.RequestLogs); err != nil {
			return fanout.Outcome{}, err
		}
		if m.Requests.Logs != nil {
			f = fault.New(fault.NotYet, "not_yet", "%s has not uploaded its log yet: %s", o.Label(), ask.WhenAnswered(m))
		}
		err = f.WithHint("fleet logs %s --request --wait", command.Quote(o.Label()))
	}
	if err != nil {
		return fanout.Outcome{}, err
	}
	o.Notef("uploaded at %s", log.UploadedAt)
	if m.Requests.Logs != nil {
		o.Notef("a request for a newer log is pending; %s", ask.WhenAnswered(m))
	}
	if o.IsSet("n") {
		return printLog(o, log, o.Int("n"))
	}
	return printLog(o, log, wire.MaxLogLines)
}

// printLog prints the last n lines of an uploaded log. The upload can have more lines if somebody else requested it.
func printLog(o *fanout.One, log wire.Log, n int) (fanout.Outcome, error) {
	text := logtext.Tail([]byte(log.Text), n)
	if log.Truncated && len(text) == len(log.Text) {
		o.Notef("older lines are missing, because uploads are limited to %d KiB", wire.MaxLog>>10)
	}
	_, err := logOutput(o).Write(text)
	return fanout.Outcome{Printed: true}, err
}
