package planner

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/release/history"
)

// A machine with the fleet.freeze label changes its version only if a command selects it by name. Other versions still
// select it but send it no order, so it stays in the release, and catches up when the label is removed.

// UnfrozenOrNamed returns the machines that are not frozen, or that the typed selection lists by name.
func UnfrozenOrNamed(r *history.Release, machines []*history.Machine, typed history.Selection) []*history.Machine {
	return history.Filter(machines, func(m *history.Machine) bool { return !r.IsFrozen(m) || typed.ListsByName(m) })
}

// ChangesVersion reports whether the orders install a different version. Repairs and removals do not, so freezes and
// window labels do not delay them.
func (d *Delivery) ChangesVersion() bool { return !d.IsReinstall && !d.Version.IsRemoval() }

// breaksFreeze reports whether installing this version would move a frozen machine off the version that it is frozen
// at.
func breaksFreeze(r *history.Release, m *history.Machine, version wire.ReleaseMark) bool {
	own := r.FrozenVersion(m)
	isOtherVersion := own == nil || own.Mark() != version
	return r.IsFrozen(m) && isOtherVersion
}

func (d *Delivery) breaksFreeze(r *history.Release, m *history.Machine) bool {
	return d.ChangesVersion() && breaksFreeze(r, m, d.Version.Mark())
}

// DropFrozen removes the frozen machines from the delivery, except those that the user selected by name, and returns
// them. It is called for every batch, so no command can bypass a freeze.
func (d *Delivery) DropFrozen(r *history.Release) (frozen []*history.Machine) {
	stays := func(m *history.Machine) bool { return d.breaksFreeze(r, m) && !d.TypedSelection.ListsByName(m) }
	frozen = history.Filter(d.Machines, stays)
	d.Machines = slices.DeleteFunc(slices.Clone(d.Machines), stays)
	return frozen
}

// RecordFrozenInRevision notes in a new revision which frozen machines get no order (Deferred), and which get one despite their
// freeze (Overrides). "frozen" is the result of DropFrozen. It returns an error if every machine was skipped, because
// the version could then never become good.
func (d *Delivery) RecordFrozenInRevision(r *history.Release, frozen []*history.Machine) error {
	v := d.Version
	if len(d.Machines) == 0 && len(frozen) > 0 && v.NeedsProvingBatch() {
		return errAllFrozen(v, frozen)
	}
	if d.ChangesVersion() {
		v.HotfixReplacesRevisions = r.RevisionsHotfixReplaces(d.Machines)
	}

	for _, m := range d.Machines {
		if d.breaksFreeze(r, m) {
			v.FreezeOverridesMachineIDs = append(v.FreezeOverridesMachineIDs, m.ID)
		}
	}

	for _, m := range frozen {
		v.DeferredFrozenIDs = append(v.DeferredFrozenIDs, m.ID)
	}

	return nil
}

// windowLabelWouldApply reports whether a machine's fleet.window label would apply to this order. It does not for repairs,
// removals, the initial setup or a device's former version. The caller checks for --window.
func (d *Delivery) windowLabelWouldApply(r *history.Release, m *history.Machine) bool {
	reinstalls := r.ApplicableFormerVersion(m) == d.Version.Mark()
	return d.ChangesVersion() && !r.IsInitialSetup(m) && !reinstalls
}

// UsesLabelWindow reports whether a machine's order uses the window from its fleet.window label, if it has one. The
// label overrides the window stored in the version, whose publisher may never have seen the label. A --window on this
// command overrides both.
func (d *Delivery) UsesLabelWindow(r *history.Release, m *history.Machine) bool {
	return d.windowLabelWouldApply(r, m) && !d.WindowChosen
}

func (d *Delivery) hasApplicableWindowLabel(r *history.Release, m *history.Machine) bool {
	return d.windowLabelWouldApply(r, m) && m.Labels[releasestate.WindowLabel] != ""
}

// WindowUnlessAllOverridden returns the version's own window, or "" if every machine has a label that overrides it.
func (d *Delivery) WindowUnlessAllOverridden(r *history.Release) wire.DailyWindow {
	if slices.ContainsFunc(d.Machines, func(m *history.Machine) bool { return !d.hasApplicableWindowLabel(r, m) }) {
		return d.OrderBody.Work.Window
	}
	return ""
}

// ApplyWindowOrExplain applies the user's --window to the orders. Without that flag, it returns notes about the windows that
// will delay them.
func (d *Delivery) ApplyWindowOrExplain(r *history.Release, typed orderspec.TimingFlags) (notes []string, _ error) {
	d.WindowChosen = typed.DailyWindowSet
	if typed.DailyWindowSet {
		return nil, typed.ParseDailyWindowInto(&d.OrderBody.Work)
	}

	const advice = "; to start immediately, add --window any"
	if kept := d.WindowUnlessAllOverridden(r); !kept.IsZero() {
		notes = append(notes, fmt.Sprintf("the orders for %s will wait for its window %s", d.Version.Mark(), kept)+advice)
	}
	if slices.ContainsFunc(d.Machines, func(m *history.Machine) bool { return d.hasApplicableWindowLabel(r, m) }) {
		notes = append(notes, "machines change versions only during their "+releasestate.WindowLabel+advice)
	}

	return notes, nil
}

// AddOverrideWarnings warns about the machines whose freeze or window a delivery overrides, and about those whose orders will
// wait because the version is unhealthy.
func (p *Preview) AddOverrideWarnings(r *history.Release, d *Delivery) {
	names := func(wanted func(*history.Machine) bool) string {
		return strings.Join(nameset.FoldIntoRanges(history.NamesOf(history.Filter(d.Machines, wanted))), ", ")
	}

	mark := d.Version.Mark()
	if frozen := names(func(m *history.Machine) bool { return d.breaksFreeze(r, m) }); frozen != "" {
		p.Warnings = append(p.Warnings, fmt.Sprintf("warning: %s overrides the freeze on %s", mark, frozen))
	}

	exempt := names(func(m *history.Machine) bool {
		passesFreeze := releasestate.IsFrozen(m.Labels, r.Name) && !r.IsFrozen(m)
		passesLabel := passesFreeze || m.Labels[releasestate.WindowLabel] != ""
		return d.ChangesVersion() && r.IsInitialSetup(m) && passesLabel
	})
	if exempt != "" {
		p.Warnings = append(p.Warnings, "labels do not delay the initial setup of "+exempt)
	}

	overridden := names(func(m *history.Machine) bool {
		return d.WindowChosen && d.windowLabelWouldApply(r, m) && releasestate.WindowDiffersFromLabel(m.Labels, d.OrderBody.Work.Window)
	})
	if overridden != "" {
		p.AddConfirmWarning(fmt.Sprintf("--window overrides %s on %s", releasestate.WindowLabel, overridden))
	}
	if !d.ChangesVersion() || !healthByVersionNumber(r)[mark.Number].BlocksRollout() {
		return
	}

	warning := fmt.Sprintf("warning: %s failed its health check, and no machine passes it", mark)
	if held := names(func(m *history.Machine) bool {
		return !d.isExemptFromHealthHold(m) && !d.predecessorRanVersion[m.ID]
	}); held != "" {
		warning += ", so the orders of " + held + " wait; to see what to do, run: fleet overview"
	}

	p.Warnings = append(p.Warnings, warning)
	if heirs := names(func(m *history.Machine) bool { return d.predecessorRanVersion[m.ID] }); heirs != "" {
		p.Warnings = append(p.Warnings, fmt.Sprintf("%s goes to %s despite its health check, because the replaced hardware ran it", mark, heirs))
	}
}

// SkippedAsFrozenEffect returns the preview's entry for a machine that gets no order because it is frozen.
func SkippedAsFrozenEffect(m *history.Machine, release string) Effect {
	version := cmp.Or(m.InstalledVersion(release).Version, m.Labels[releasestate.FrozenAtPrefix+release],
		phrase.Sanitize(m.VersionFromFormerID(release).Version), "no version")
	return Effect{Action: ActionSkip, Reason: "frozen at " + version}
}

// errAllFrozen returns the error for publishing a version whose machines are all frozen.
func errAllFrozen(v *history.Revision, machines []*history.Machine) error {
	return fault.New(fault.Refused, "frozen", "%s was not published because all its machines are frozen: %s",
		v.Mark(), phrase.JoinNamesTruncated(history.NamesOf(machines))).
		WithSteps(
			remedy.Fix("to override the freeze once, specify the machines by name"),
			remedy.Fix("to unfreeze", slices.Concat([]string{"label"}, nameset.FoldIntoRanges(history.NamesOf(machines)),
				[]string{releasestate.FreezeLabel + "-"})...),
		)
}

// pinToFrozenVersion adjusts the assignment of a frozen machine, so that its target is the version that it is frozen at.
func pinToFrozenVersion(r *history.Release, m *history.Machine, a history.Assignment) history.Assignment {
	v := r.FrozenVersion(m)
	if v == nil {
		return a
	}
	a.Target = v
	// A later version matters to a frozen machine only if the machine has an order for it, as with a hotfix.
	ordered := func(other *history.Revision) bool {
		return other.Mark().Number > v.Mark().Number && m.LatestOrderFor(other) != nil
	}
	a.LatestSelecting = cmp.Or(history.Find(r.Revisions, ordered), v)
	return a
}

// DisplayState returns the state for fleet release ls.
func (s MachineState) DisplayState() string {
	lacksEntry := s.State == releasestate.Behind && s.installedTargetOrTrial() != nil
	if !s.frozen || s.NeedsLastGood || lacksEntry {
		return s.State
	}
	return s.StateWhileFrozen(s.InstalledVersion)
}

// shouldRecordTakenBack reports whether to record rollback.From as taken back (see
// history.FullMemberFields.TakesBackNumber). It returns false if all of the rollback's machines are frozen at other
// versions. They are not running rollback.From, so the rollback says nothing against it.
func shouldRecordTakenBack(r *history.Release, rollback Rollback) bool {
	machines := r.MachinesOf(rollback.Selection)
	skipped := history.Filter(machines, func(m *history.Machine) bool {
		return r.IsFrozen(m) && m.InstalledVersion(r.Name).Number != rollback.From.Mark().Number
	})
	return len(skipped) == 0 || len(skipped) < len(machines)
}

// frozenRollbackWarning returns a warning if a rollback changes a frozen machine's version, because the machine may have
// skipped the version that it would go "back" to.
func frozenRollbackWarning(r *history.Release, plan *Preview) string {
	frozen := map[string]bool{}
	for _, m := range r.TeamMachines {
		frozen[m.ID] = r.IsFrozen(m)
	}
	for _, o := range plan.Outcomes {
		if frozen[o.MachineID] && o.Action == ActionInstall && o.FromVersion != o.ToVersion {
			return fmt.Sprintf("%s is frozen and may never have had %s; use --to VERSION to choose another version", o.MachineName, o.ToVersion)
		}
	}
	return ""
}

// RejoinAfterHotfixSteps returns hints for unfrozen machines that still run a hotfix: the commands that move them to the version
// that the rest of their ring has.
func RejoinAfterHotfixSteps(r *history.Release, machines []MachineState) (steps []remedy.Step) {
	type change struct{ from, to *history.Revision }
	var changes []change
	names := map[change][]string{}

	rings := slices.DeleteFunc(r.AssignableVersions(), func(v *history.Revision) bool { return v.OpenedBody == nil || v.Selection().HasOnlyExactNames() })
	for _, m := range machines {
		c := change{m.Target, rings.Assign(m.Machine).Target}
		hasGoodRing := c.to != nil && history.IsGood(c.to)
		if m.frozen || !hasGoodRing || c.from.Version == c.to.Version {
			continue
		}
		if names[c] == nil {
			changes = append(changes, c)
		}
		names[c] = append(names[c], m.DisplayName())
	}

	for _, c := range changes {
		text := fmt.Sprintf("%s stays on %s until the next version; to switch to the same version as the other machines", c.from.Mark(), phrase.JoinNamesTruncated(names[c]))
		steps = append(steps, remedy.Fix(text,
			slices.Concat([]string{"release", "back", r.Name}, nameset.FoldIntoRanges(names[c]), []string{"--to", c.to.Version})...))
	}

	return steps
}
