package planner

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/view"
)

// Publication is what a person asks of fleet run --release, apart from the work.
type Publication struct {
	Version  string
	Machines history.Selection
	Only     bool // machines outside the selection leave the release
	Options
}

// CodeDiffers is the code of the error for a version that is given again with other content.
const CodeDiffers = "version_differs"

// AddDropped adds the machines that leave the release, because a version ends all earlier versions.
func AddDropped(r *history.Release, plan *Preview, draft Publication) {
	dropped := plan.Unlisted(members(r))
	if len(dropped) == 0 {
		return
	}
	for _, m := range dropped {
		plan.Add(m, Outcome{Effect: Effect{Action: Leaves, Reason: "once " + draft.Version + " is good"}, Outside: true})
	}
	plan.Warnings = append(plan.Warnings, fmt.Sprintf("once %s is good, these machines leave %s: %s", draft.Version, r.Name, view.Names(history.NamesOf(dropped))))
	if !draft.Only {
		plan.Warnings = append(plan.Warnings, "for versions that let the other machines stay, an administrator first runs: fleet team upgrade")
	}
}

// TakenBackBy returns the key that has taken back the version with this name. It returns "" if there is no such key, or if
// a member has published or promoted the version since.
func TakenBackBy(r *history.Release, version string) string {
	for _, v := range r.Revisions {
		left := r.Revision(v.TakesBack)
		switch {
		case v.Version == version && v.IsAborted():
			return v.Verdict.Signer
		case v.Version == version && !v.NewEntries && r.Rights.WasFull(v.Signer):
			return ""
		case left != nil && left.Version == version:
			return v.Signer
		}
	}
	return ""
}

// FindPublication is like LastNamed. But if a rollback has restored the version on only some machines, it returns the
// publication that the other machines still have.
func FindPublication(r *history.Release, name string) *history.Revision {
	last := r.LastNamed(name)
	if last == nil || last.Aborts == 0 {
		return last
	}
	if v := history.Find(r.InForce(), func(v *history.Revision) bool { return v.Version == name && v.Aborts == 0 }); v != nil {
		return cmp.Or(v.Base, v)
	}
	return last
}

// InheritEntries gives a new version without --each the entries of the version before it.
func InheritEntries(r *history.Release, v *history.Revision) error {
	if !r.Exists() {
		return nil
	}
	before := r.Versions()[0]
	if r.HasRings { // the entries of a version that has failed, or is still being tried, do not spread to other rings
		before = cmp.Or(history.Find(r.Versions(), func(other *history.Revision) bool {
			return other.Entries != 0 && (other.State == history.Good || !other.Rings || bytes.Equal(other.Scope, v.Scope))
		}), before)
	}
	v.SetID, v.Content.Work.Each = before.SetID, before.EachName
	if slices.ContainsFunc(v.Content.Work.Files, func(name orderspec.FileName) bool { return name.String() == string(v.EachName) }) {
		return fault.Usagef("--file and the entries of %s both have the last name %s", r.Name, string(v.EachName))
	}
	return r.CheckEntries(before)
}

// ErrNoEntries returns the error for a version without --each.
func ErrNoEntries(v *history.Revision) error {
	return fault.Usagef("%s has no entries", v.Mark()).WithSteps(remedy.Fix("publish a new version with --each"))
}
