package batch

import (
	"context"
	"slices"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/fault/tooold"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/workstation/view"
)

// This file decides what an older agent or plane cannot get. orderFor has the form of an order for an older agent.

// phaseFlags names the flags that give an order phases.
const phaseFlags = "--verify, --within, --soak, --undo or --reboot"

// releaseFlags names the flags that need wire.FeatureReleases.
const releaseFlags = "--release or --each"

func (j *Job) needsReleases() bool {
	return j.Work.Release != nil || j.Work.Each != "" || j.Work.GuardFiles
}

func (a *Addressee) hasPhases() bool { return a.job != nil && a.job.Work.Phases != nil }

func (a *Addressee) hasWindow() bool { return a.job != nil && !a.job.Work.Window.IsZero() }

// readOlder asks the plane which programs are older, and calls markOlder.
func (p *Plan) readOlder(ctx context.Context) error {
	ids := make([]string, len(p.Addressees))
	for i, a := range p.Addressees {
		ids[i] = a.ID
	}
	older, err := p.by.Client.OlderAgents(ctx, ids)
	olderPlane := fault.CodeOf(err) == planeclient.CodeNoBatches
	if err != nil && !olderPlane {
		return err
	}
	return p.markOlder(older, olderPlane)
}

// markOlder sets what the plane and each addressee lack. It returns an error if the plane is too old for an order.
// "olderPlane" means that the plane does not know batches.
func (p *Plan) markOlder(older planeclient.Older, olderPlane bool) error {
	p.olderPlane = olderPlane
	p.keepsAbout = !p.olderPlane && !older.PlaneWithoutReleases
	for _, a := range p.Addressees {
		a.older = p.olderPlane || older.WithoutBatches[a.ID]
		a.withoutPhases = older.WithoutPhases[a.ID]
		a.withoutReleases = older.WithoutReleases[a.ID]
		a.withoutWindows = older.WithoutWindows[a.ID]
		if a.hasWindow() && (p.olderPlane || older.PlaneWithoutWindows) {
			return tooold.Plane("for --window; nothing was submitted")
		}
		if older.PlaneWithoutPuts {
			a.withoutPuts = tooold.Plane(forPuts)
		} else if older.WithoutPuts[a.ID] {
			a.withoutPuts = tooold.Agent(a.Label(), forPuts)
		}
		if a.hasPhases() && (p.olderPlane || older.PlaneWithoutPhases) {
			return tooold.Plane("for " + phaseFlags + "; nothing was submitted")
		}
		if a.job != nil && a.job.needsReleases() && !p.keepsAbout {
			return tooold.Plane("for " + releaseFlags + "; nothing was submitted")
		}
	}
	return nil
}

func (c *Client) planeTooOld(needs string) error {
	return fault.New(fault.Refused, planeclient.CodeNoBatches, "the plane %s is too old for %s; nothing was submitted", c.Client.URL(), needs).
		WithSteps(remedy.Fix("ask the operator of the plane to update planed"))
}

// checkAgents returns an error that names the machines whose agents cannot understand their orders.
func checkAgents(addressees []*Addressee) error {
	var names []string
	var needs string
	for _, a := range addressees {
		if a.job.Work.Release != nil && a.withoutReleases {
			// One old agent must not hold up a release, with which it can catch up after its update.
			a.LeftOut = tooold.Agent(a.Label(), "for releases")
		} else if a.hasWindow() && a.withoutWindows {
			a.LeftOut = tooold.Agent(a.Label(), "for --window")
		} else if a.job.needsReleases() && a.withoutReleases {
			names = append(names, a.Label())
			needs = "--each"
		} else if a.hasPhases() && a.withoutPhases {
			names = append(names, a.Label())
			needs = phaseFlags
		} else if flag := a.job.needsNewAgent(); a.older && flag != "" {
			names = append(names, a.Label())
			needs = flag
		}
	}
	if len(names) == 0 {
		return nil
	}
	return fault.New(fault.Refused, tooold.CodeAgent, "nothing was submitted, because %s needs a newer agent on %s", needs, view.Names(names)).
		WithSteps(
			remedy.Fix("", slices.Concat([]string{"update"}, nameset.Fold(names), []string{"--or-order"})...),
			remedy.Fix("a machine that has never checked counts as too old"),
		)
}

// needsNewAgent returns the flags for which an older agent has no equivalent, or "".
func (j *Job) needsNewAgent() string {
	switch {
	case j.carriesFiles():
		return "--file or --fetch"
	case j.Work.Repair:
		return "--repair"
	case !j.Work.NotBefore.IsZero():
		return "--not-before"
	case len(j.Work.Script) > 0 && len(j.Values.Input) > 0:
		return "--script with -i"
	}
	return ""
}
