package batch

import (
	"context"
	"slices"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/fault/tooold"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/batch/orderspec"
)

// This file decides what an older agent or plane cannot get. orderFor has the form of an order for an older agent.

// featureNeed ties flags of fleet run to the feature that the plane and the agent need for them.
type featureNeed struct {
	feature string
	flags   string // for the error
	usedBy  func(*orderspec.Work) bool
	// leavesOut means that the other machines get their orders although one agent is too old. Otherwise nothing is submitted.
	leavesOut bool
}

// featureNeeds has a row for each such group of flags. The first row that a program fails gives its error.
var featureNeeds = []featureNeed{
	// One old agent must not hold up a release, with which it can catch up after its update.
	{feature: wire.FeatureReleases, flags: "releases", leavesOut: true, usedBy: func(w *orderspec.Work) bool { return w.Release != nil }},
	{feature: wire.FeatureWindows, flags: "--window or fleet.window", leavesOut: true, usedBy: func(w *orderspec.Work) bool { return !w.Window.IsZero() }},
	{feature: wire.FeatureWeekdays, flags: "a window with weekdays", leavesOut: true, usedBy: func(w *orderspec.Work) bool { return w.Window.HasWeekdays() }},
	{feature: wire.FeatureReleases, flags: "--each", usedBy: func(w *orderspec.Work) bool { return w.Each != "" || w.GuardFiles }},
	{feature: wire.FeaturePhases, flags: "--verify, --within, --soak, --undo or --reboot", usedBy: func(w *orderspec.Work) bool { return w.Phases != nil }},
}

// unmetNeed returns the first need of the order for a feature that a program lacks, or nil. The job can be nil.
func (a *Addressee) unmetNeed(lacks func(feature string) bool) *featureNeed {
	if a.job == nil {
		return nil
	}
	work := a.work()
	for _, need := range featureNeeds {
		if need.usedBy(&work) && lacks(need.feature) {
			return &need
		}
	}
	return nil
}

// Lacks reports whether the plane says that the machine's agent lacks one of wire.OrderFeatures.
func (a *Addressee) Lacks(feature string) bool { return a.lacks[feature] }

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
	planeLacks := func(feature string) bool { return olderPlane || older.Plane[feature] }
	p.keepsAbout = !planeLacks(wire.FeatureReleases)
	for _, a := range p.Addressees {
		if need := a.unmetNeed(planeLacks); need != nil {
			return tooold.Plane("for " + need.flags + "; nothing was submitted")
		}
		a.lacks = older.Agents[a.ID]
		a.utcOffset = older.UTCOffsets[a.ID]
		a.older = olderPlane || a.lacks[wire.FeatureBatches]
		if older.Plane[wire.FeatureDepotPuts] {
			a.withoutPuts = tooold.Plane(forPuts)
		} else if a.lacks[wire.FeatureDepotPuts] {
			a.withoutPuts = tooold.Agent(a.Label(), forPuts)
		}
	}
	return nil
}

func (c *Client) planeTooOld(needs string) error {
	return fault.New(fault.Refused, planeclient.CodeNoBatches, "the plane %s is too old for %s; nothing was submitted", c.Client.URL(), needs).
		WithSteps(remedy.Fix("ask the plane's operator to update planed"))
}

// checkAgents returns an error that names the machines whose agents cannot understand their orders.
func checkAgents(addressees []*Addressee) error {
	var names []string
	var needs string
	for _, a := range addressees {
		switch need := a.unmetNeed(func(feature string) bool { return a.lacks[feature] }); {
		case need != nil && need.leavesOut:
			a.LeftOut = tooold.Agent(a.Label(), "for "+need.flags)
		case need != nil:
			names = append(names, a.Label())
			needs = need.flags
		case a.older && a.job.needsNewAgent() != "":
			names = append(names, a.Label())
			needs = a.job.needsNewAgent()
		}
	}
	if len(names) == 0 {
		return nil
	}
	return fault.New(fault.Refused, tooold.CodeAgent, "nothing was submitted because %s requires a newer agent on %s", needs, phrase.Names(names)).
		WithSteps(
			remedy.Fix("", slices.Concat([]string{"update"}, nameset.Fold(names), []string{"--or-order"})...),
			remedy.Fix("a machine that has never checked in is treated as too old"),
		)
}

// needsNewAgent returns the flags for which an older agent has no equivalent, or "".
func (j *Job) needsNewAgent() string {
	switch {
	case j.Work.CarriesFiles():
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
