package upkeep

import (
	"context"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/env"
	"fleet.example/fleet/core/workstation/fanout"
	"fleet.example/fleet/core/workstation/operator"
)

// machineChange performs an update, a rollback or an uninstall on one machine. "in" belongs to this call alone.
type machineChange func(ctx context.Context, in *install.Env, link operator.Link) (*wire.Install, error)

// ChangeMachines calls change() for every selected machine. The `done` argument is the success message, such as "updated".
func ChangeMachines(ctx context.Context, e *env.Env, c *command.Call, spec fanout.Spec, done string, change machineChange) error {
	sel, machines, err := SelectLinked(ctx, c, spec)
	if err != nil {
		return err
	}
	if sel.DryRun {
		return sel.Each(ctx, c, machines, nil, nil)
	}
	return ChangeSelected(ctx, e, c, sel, machines, done, change)
}

// SelectLinked returns the machines that the command line selects.
func SelectLinked(ctx context.Context, c *command.Call, spec fanout.Spec) (*fanout.Selection, []fanout.Machine, error) {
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

func ChangeSelected(ctx context.Context, e *env.Env, c *command.Call, sel *fanout.Selection, machines []fanout.Machine, done string, change machineChange) error {
	changer, err := newChanger(e, done, change)
	if err != nil {
		return err
	}
	defer changer.client.Close()
	changer.showsSteps = !sel.Many()
	return sel.Each(ctx, c, machines, changer.do, nil)
}

// ChangeOrOrder is like changeMachines, for --or-order.
func ChangeOrOrder(ctx context.Context, e *env.Env, opts *Options, ch Chore, done string, change machineChange) error {
	changer, err := newChanger(e, done, change)
	if err != nil {
		return err
	}
	defer changer.client.Close()
	ch.OverSSH = func(ctx context.Context, o *fanout.One) (fanout.Outcome, error) {
		outcome, err := changer.do(ctx, o)
		doc, _ := outcome.Document.(*wire.Install)
		if f := fault.Of(err); f != nil && f.Exit == fault.Unreachable && doc != nil && len(doc.Steps) > 1 {
			// The connection worked at first, so the change may have happened. A second rollback would undo it.
			err = fault.New(fault.Failure, f.Code, "%s", f.Msg).WithHint("the machine gets no order, because SSH has reached it; fleet show %s prints its state", command.Quote(o.Label()))
		}
		return outcome, err
	}
	return opts.Run(ctx, e, ch)
}

// changer applies a machineChange over SSH. The caller must close its client.
type changer struct {
	client     *planeclient.Client
	installer  *install.Env
	change     machineChange
	done       string
	showsSteps bool
}

func newChanger(e *env.Env, done string, change machineChange) (*changer, error) {
	p, client, err := e.Plane()
	if err != nil {
		return nil, err
	}
	installer, err := e.Installer(p, client)
	if err != nil {
		client.Close()
		return nil, err
	}
	return &changer{client: client, installer: installer, change: change, done: done}, nil
}

func (ch *changer) do(ctx context.Context, o *fanout.One) (fanout.Outcome, error) {
	if o.Link == nil {
		return fanout.Outcome{}, fanout.NoDestination(o.Call, o.Machine)
	}
	installer := *ch.installer
	if ch.showsSteps {
		progress := env.ShowProgress(o.Call, &installer)
		defer progress.Done()
	}
	doc, err := ch.change(ctx, &installer, *o.Link)
	if err != nil {
		return fanout.Outcome{Document: doc}, err
	}
	if a := doc.Artifact; a != nil && a.Version == "" { // the rollback of an interrupted update does not report the version
		if m, err := ch.client.Machine(ctx, o.ID); err == nil {
			a.Version = m.Agent.Version
		}
	}
	outcome := fanout.InWords(o, doneWords(ch.done, doc))
	outcome.Document = doc
	return outcome, nil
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
