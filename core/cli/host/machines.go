package host

import (
	"context"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/operator"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/wire"
)

// machineChange performs an update, a rollback or an uninstall on one machine. "in" belongs to this call alone.
type machineChange func(ctx context.Context, in *install.Env, link operator.Link) (*wire.Install, error)

// changeMachines calls change() for every selected machine. The `done` argument is the success message, such as "updated".
func changeMachines(ctx context.Context, e *env, c *command.Call, spec fanout.Spec, done string, change machineChange) error {
	sel, machines, err := selectLinked(ctx, c, spec)
	if err != nil {
		return err
	}
	if sel.DryRun {
		return sel.Each(ctx, c, machines, nil, nil)
	}
	return changeSelected(ctx, e, c, sel, machines, done, change)
}

// selectLinked returns the machines that the command line selects.
func selectLinked(ctx context.Context, c *command.Call, spec fanout.Spec) (*fanout.Selection, []fanout.Machine, error) {
	sel, err := spec.Parse(c)
	if err != nil {
		return nil, nil, err
	}
	find := fanout.Linked
	if spec.Destructive {
		find = fanout.LinkedExactly
	}
	machines, err := sel.Machines(ctx, c, find)
	return sel, machines, err
}

func changeSelected(ctx context.Context, e *env, c *command.Call, sel *fanout.Selection, machines []fanout.Machine, done string, change machineChange) error {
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
		if !sel.Many() {
			progress := showProgress(c, &one)
			defer progress.done()
		}
		doc, err := change(ctx, &one, *o.Link)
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
