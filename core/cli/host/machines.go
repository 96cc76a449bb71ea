package host

import (
	"context"
	"slices"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/mux"
	"fleet.example/fleet/core/operator"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/wire"
)

// deed performs an update, a rollback or an uninstall on one machine.
type deed func(in *install.Env, ctx context.Context, l operator.Link) (*wire.Install, error)

func runUpdate(ctx context.Context, e *env, c *command.Call) error {
	if c.IsSet("timeout") && !c.Bool("wait") {
		return fault.Usagef("--timeout needs --wait")
	}
	return onMachines(ctx, e, c, UpdateSpec, "updated", (*install.Env).Update)
}

func runRollback(ctx context.Context, e *env, c *command.Call) error {
	return onMachines(ctx, e, c, RollbackSpec, "rolled back", (*install.Env).Rollback)
}

// deferredEvery is how often fleet retries an update that is deferred because sessions are running.
const deferredEvery = 3 * time.Second

// whenIdle calls do() to update a machine. With --wait, it retries while the update is deferred because of
// running sessions. It prints the reason for waiting once, and hides the steps of the retries.
func whenIdle(ctx context.Context, c *command.Call, in *install.Env, do func(context.Context) (*wire.Install, error)) (*wire.Install, error) {
	if !c.Bool("wait") {
		return do(ctx)
	}
	limit, report, waiting := c.Span("timeout"), in.Report, false
	in.Report = func(s wire.Step) {
		if s.Name == "idle" {
			if s.Status == wire.StepFailed {
				return // do not print the step, because the command's error repeats its text
			}
			waiting = false
		}
		if !waiting {
			report(s)
		}
	}
	for end := time.Now().Add(limit); ; {
		doc, err := do(ctx)
		if err == nil || fault.Of(err).Code != wire.CodeDeferred || limit > 0 && time.Now().After(end) {
			return doc, err
		}
		if !waiting {
			waiting = true
			report(wire.Step{Name: "idle", Status: "waiting", Detail: fault.Of(err).Msg})
		}
		if !pause(ctx, deferredEvery) {
			return doc, err
		}
	}
}

// onMachines calls do() for every selected machine. The `done` argument is the success message, such as "updated".
func onMachines(ctx context.Context, e *env, c *command.Call, spec fanout.Spec, done string, do deed) error {
	sel, err := spec.Parse(c)
	if err != nil {
		return err
	}
	find := fanout.Linked
	if spec.Destructive {
		find = fanout.LinkedExactly
	}
	machines, err := sel.Machines(ctx, c, find)
	if err != nil {
		return err
	}
	if c.Bool("dry-run") {
		return sel.Each(ctx, c, machines, nil, nil)
	}
	p, client, err := e.plane()
	if err != nil {
		return err
	}
	defer client.Close()
	in, err := e.installer(p, client)
	if err != nil {
		return err
	}
	return sel.Each(ctx, c, machines, func(ctx context.Context, o *fanout.One) (fanout.Outcome, error) {
		if o.Link == nil {
			return fanout.Outcome{}, fanout.NoDestination(o.Call, o.Machine)
		}
		one := *in
		one.AcceptLostWork = c.Bool("accept-lost-work")
		if !sel.Many() {
			show := newProgress(c)
			defer show.done()
			one.Report, one.Notice, one.Sent = show.step, show.notice, show.sent
		}
		doc, err := whenIdle(ctx, c, &one, func(ctx context.Context) (*wire.Install, error) { return do(&one, ctx, *o.Link) })
		if err != nil {
			return fanout.Outcome{Document: doc}, err
		}
		if a := doc.Artifact; a != nil && a.Version == "" { // the rollback of an interrupted update does not report the version
			if m, err := client.Machine(ctx, o.ID); err == nil {
				a.Version = m.Agent.Version
			}
		}
		words := doneWords(done, doc)
		return fanout.Outcome{Document: doc, Words: words, Show: func(c *command.Call) error {
			_, err := c.Stdout.Printf("%s  %s  %s\n", o.ID, o.Name, words)
			return err
		}}, nil
	}, nil)
}

// doneWords returns the result line for one machine. `done` is the text to use if the machine was changed.
func doneWords(done string, doc *wire.Install) string {
	if n := len(doc.Steps); n > 0 && doc.Steps[n-1].Status == wire.StepSkipped && doc.Steps[n-1].Detail != "" {
		return doc.Steps[n-1].Detail
	}
	if doc.Artifact != nil && doc.Artifact.Version != "" {
		return done + " to " + doc.Artifact.Version
	}
	return done
}

func runLink(ctx context.Context, e *env, c *command.Call) error {
	if err := fanout.CheckWord(c.Arg(0)); err != nil {
		return err
	}
	if err := checkSSH(c, c.Arg(1)); err != nil {
		return err
	}
	p, client, err := e.plane()
	if err != nil {
		return err
	}
	defer client.Close()
	in, err := e.installer(p, client)
	if err != nil {
		return err
	}
	m, err := fanout.AtPlane(ctx, client, c.Arg(0), false)
	if err != nil {
		return err
	}
	l, err := in.Link(ctx, m.ID, c.Arg(1), e.sshFlags())
	return c.Show(linkDoc{wire.SchemaLink, l}, err, func() error {
		c.Stdout.Printf("%s  %s  %s\n", l.Machine, l.Name, l.Host)
		for _, old := range attachedElsewhere(ctx, c, l) {
			c.Notef("running commands still use the connection to %s (clients: %d); new commands use %s", old.Host, old.Clients, l.Host)
		}
		return nil
	})
}

// attachedElsewhere returns the active shared connections that reach l's machine through a different SSH
// destination.
func attachedElsewhere(ctx context.Context, c *command.Call, l operator.Link) []wire.MuxConnection {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	o, err := mux.OptionsOf(c)
	if err != nil {
		return nil
	}
	s, err := mux.Running(ctx, o)
	if s == nil || err != nil {
		return nil
	}
	a, err := s.AskAsIs(ctx, mux.Hello{Op: mux.OpStatus})
	if err != nil {
		return nil
	}
	return slices.DeleteFunc(a.Mux.Connections, func(w wire.MuxConnection) bool {
		return w.Clients == 0 || w.Host == l.Host || !slices.Contains(w.Machines, l.Machine)
	})
}

// linkDoc is the JSON document with the schema fleet.link/v1.
type linkDoc struct {
	Schema string `json:"schema"`
	operator.Link
}
