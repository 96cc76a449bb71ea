package agentmaint

import (
	"context"
	"slices"

	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/install/steps"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/workstation/localstate"
)

// Installer runs the steps of an update, a rollback or an uninstall over SSH. The caller must close it.
type Installer struct {
	client           *planeclient.Client // nil in a dry run
	env              *install.Env
	fallsBackToOrder bool
	showsProgress    bool
}

// ChangeFunc changes one machine. "in" belongs to this call alone.
type ChangeFunc func(ctx context.Context, in *install.Env, link localstate.Link) (*wire.InstallResult, error)

// NewInstaller returns an Installer for the selected machines. A dry run needs no login.
func (o *Options) NewInstaller(e *installenv.Env, sel *fanout.Selection) (*Installer, error) {
	in := &Installer{fallsBackToOrder: o.FallsBackToOrder, showsProgress: !o.FallsBackToOrder && !sel.PrintsList()}
	if sel.DryRun {
		return in, nil
	}

	p, client, err := e.Call.Factory.ConnectPlane()
	if err != nil {
		return nil, err
	}

	if in.env, err = e.Installer(p, client); err != nil {
		return nil, err
	}

	in.client = client
	return in, nil
}

// RunOnMachine runs the steps on one machine. "done" is the word for a success, such as "updated".
func (in *Installer) RunOnMachine(ctx context.Context, one *fanout.MachineCall, done string, change ChangeFunc) (fanout.Outcome, error) {
	own := *in.env
	if in.showsProgress {
		progress := installenv.ShowProgress(one.Call.Call, &own)
		defer progress.Erase()
	}

	doc, err := change(ctx, &own, *one.Link)
	hasBegun := doc != nil && len(doc.Steps) > 1
	f := fault.Of(err)
	lostConnection := hasBegun && f != nil && f.ExitStatus == fault.Unreachable
	if lostConnection && in.fallsBackToOrder {
		// The connection worked at first, so the change may have happened.
		err = fault.New(fault.Failure, f.Code, "%s", f.Msg).
			WithHint("no order was queued, because the machine was reachable over SSH; fleet show %s prints its state", command.Quote(one.DisplayName()))
	}
	if err != nil {
		return fanout.Outcome{JSONDocument: doc}, err
	}

	if a := doc.Artifact; a != nil && a.Version == "" { // the rollback of an interrupted update does not report the version
		if m, err := in.client.Machine(ctx, one.ID); err == nil {
			a.Version = m.Agent.Version
		}
	}

	outcome := fanout.TextOutcome(one, describeResult(done, doc))
	outcome.JSONDocument = doc
	outcome.Changed = &doc.Changed
	return outcome, nil
}

// describeResult returns the result line for one machine. `done` is the text to use if the machine was changed.
func describeResult(done string, doc *wire.InstallResult) string {
	own := slices.DeleteFunc(slices.Clone(doc.Steps), func(s wire.InstallStep) bool {
		return s.Name == steps.StepStayUp || s.Name == install.StepKeys || s.Status == wire.StepWarn
	})
	if n := len(own); n > 0 && own[n-1].Status == wire.StepSkipped && own[n-1].Detail != "" {
		return own[n-1].Detail
	}
	if doc.Artifact != nil && doc.Artifact.Version != "" {
		return done + " to " + artifact.Contents{AgentVersion: doc.Artifact.Version, Plugins: doc.Artifact.Plugins}.String()
	}
	return done
}
