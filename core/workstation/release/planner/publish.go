package planner

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/release/history"
)

// Publication holds the arguments of fleet run --release, apart from the command and files.
type Publication struct {
	Version          string
	Machines         history.Selection
	RemoveUnselected bool   // machines outside the selection leave the release
	AcceptGap        bool   // publish although the depot lacks a version
	ScopeDigest      []byte // see history.VersionDoc; only needed if the version's name is known
	Options
}

// CodeVersionDiffers is the code of the error for publishing an existing version name with different content.
const CodeVersionDiffers = "version_differs"

// AddLeavingMachines adds the machines that will leave the release once the new version is good. Call it if the version retires
// all earlier ones: with --only, or in a team that is not upgraded.
func AddLeavingMachines(r *history.Release, plan *Preview, draft Publication) {
	dropped := plan.MachinesWithoutOutcome(machinesInRelease(r))
	if len(dropped) == 0 {
		return
	}

	for _, m := range dropped {
		plan.AddOutcome(m, Outcome{Action: ActionLeave, Reason: "once " + draft.Version + " is good", NotSelected: true})
	}

	plan.Warnings = append(plan.Warnings, fmt.Sprintf("once %s is good, these machines will leave %s: %s",
		draft.Version, r.Name, phrase.JoinNamesTruncated(history.NamesOf(dropped))))
}

// keyThatRolledBack returns the key that rolled back the version with this name. It returns "" if nobody did, or if a member
// has published or promoted the version again since.
func keyThatRolledBack(r *history.Release, version string) string {
	for _, v := range r.Revisions {
		left := r.Revision(v.TakesBackNumber)
		switch {
		case v.Version == version && v.IsAborted():
			return v.MemberVerdict.Signer
		case v.Version == version && !v.OnlyNewEntries && r.Rights.HadFullAccess(v.Signer):
			return ""
		case left != nil && left.Version == version:
			return v.Signer
		}
	}

	return ""
}

// findPublication returns the revision that published the version with this name, normally the latest one. The
// exception is a rollback that aborted a rollout, which publishes the name again for only a few machines.
// findPublication then returns the original revision, if other machines still have it.
func findPublication(r *history.Release, name string) *history.Revision {
	last := r.LatestVersionNamed(name)
	if last == nil || last.AbortsNumber == 0 {
		return last
	}
	if v := history.Find(r.VersionsInForce(), func(v *history.Revision) bool { return v.Version == name && v.AbortsNumber == 0 }); v != nil {
		return cmp.Or(v.PromotedVersion, v)
	}
	return last
}

// inheritEntries makes a version that is published without --each reuse the per-machine files of the previous version.
func inheritEntries(r *history.Release, v *history.Revision) error {
	if !r.Exists() {
		return nil
	}

	// The files of a failed or unproven version must not spread to other rings.
	versions := r.VersionsAndPromotions()
	before := cmp.Or(history.Find(versions, func(other *history.Revision) bool {
		maySpread := other.State == history.Good || !other.UsesRings || bytes.Equal(other.ScopeDigest, v.ScopeDigest)
		return other.EntriesRevision != 0 && maySpread
	}), versions[0])

	v.EntrySetID, v.OpenedBody.Work.EachName = before.EntrySetID, before.EachName
	if slices.ContainsFunc(v.OpenedBody.Work.Files, func(name orderspec.FileName) bool { return name.String() == string(v.EachName) }) {
		return fault.Usagef("--file and the per-machine files of %s both use the base name %s", r.Name, string(v.EachName))
	}

	return r.CheckEntrySigners(before)
}

// ErrNoEntries returns the error for a command that needs per-machine files, if the version has none.
func ErrNoEntries(v *history.Revision) error {
	return fault.Usagef("%s has no per-machine files", v.Mark()).WithSteps(remedy.Fix("publish a new version with --each"))
}

// FindRepeatedRevision handles publishing a version name that already exists. It returns the existing revision if the command only
// has to send that revision's missing orders, nil if it must store a new revision, and an error if the content differs.
func (draft Publication) FindRepeatedRevision(r *history.Release, work *history.Body) (*history.Revision, error) {
	earlier := draft.earlierPublication(r)
	if err := draft.checkSameContent(earlier, work); err != nil || !draft.repeats(r, earlier) {
		return nil, err
	}
	return earlier, nil
}

// FillRevision turns v, a new revision with the draft's command, into a version. It records where the version's files and
// per-machine files are stored, and which gaps it accepts. It returns the orders to send.
func (draft Publication) FillRevision(r *history.Release, v *history.Revision, machines []*history.Machine) (d *Delivery, err error) {
	work := v.OpenedBody.Work
	v.KeepsOnlySelected = draft.RemoveUnselected
	for _, g := range r.BlockingGaps() {
		v.AcceptedLostNumbers = append(v.AcceptedLostNumbers, g.RevisionNumber)
	}

	if len(work.Files) > 0 {
		v.FilesRevision = v.Number
	}

	if work.EachName != "" {
		v.EntrySetID = history.EntrySetID{EntriesRevision: v.Number, EachName: work.EachName, EntriesSignedBy: v.Signer}
	} else {
		err = inheritEntries(r, v)
	}

	d = NewDelivery(v, machines)
	d.ApplyTimingAndOptions(draft, work)
	d.FilesFromCommandLine = true
	if err != nil {
		return d, err
	}
	return d, checkEntriesNotLost(r, v, machines)
}

// SelectMachines returns the machines that a draft selects, limited to those that the publishing key has access to.
func (draft Publication) SelectMachines(r *history.Release, own teamlist.Key) ([]*history.Machine, error) {
	machines, err := draft.Machines.SelectStrict(r.TeamMachines)
	if err != nil {
		return nil, err
	}
	machines = history.Filter(machines, func(m *history.Machine) bool { return own.IsValidOnMachine(m.AudienceKey) })
	if len(machines) == 0 {
		return nil, fault.New(fault.Refused, wire.OrderNotAllowed, "the key of %s has no access to any machine that matches %s", own.Comment, draft.Machines)
	}
	return machines, nil
}

// CheckMayUseOnlyFlag returns an error if a limited key uses --only, because a job must not take machines out of the release.
func (draft Publication) CheckMayUseOnlyFlag(own teamlist.Key) error {
	if !draft.RemoveUnselected {
		return nil
	}
	return history.RequireFullAccess(own, "--only")
}

// CheckGaps returns an error if a revision is missing from the depot, unless a full member passes --accept-gap.
func (draft Publication) CheckGaps(r *history.Release, own teamlist.Key) error {
	missing := r.CheckNoBlockingGap()
	if missing != nil && draft.AcceptGap {
		missing = history.RequireFullAccess(own, "--accept-gap")
	}
	if missing != nil && !history.HasFullAccess(own.Signer) {
		return r.WithAskMemberHint(missing)
	}
	return missing
}

// CheckJobNotUndoingRollback returns an error if a job publishes a version that a member rolled back. Otherwise, rerunning a CI
// job would undo the rollback.
func (draft Publication) CheckJobNotUndoingRollback(r *history.Release, own teamlist.Key) error {
	version := draft.Version
	if history.HasFullAccess(own.Signer) {
		return nil
	}
	member := keyThatRolledBack(r, version)
	if member == "" {
		return nil
	}
	return fault.New(fault.Refused, "version_taken_back",
		"%s rolled back %s=%s, and a limited key cannot publish it again", r.Rights.PersonOf(member), r.Name, version).
		WithSteps(remedy.Fix("publish a new version, or ask a member with full access to publish this version again"))
}

// earlierPublication is like findPublication. If the version was published for several rings, it prefers the publication
// that the draft repeats.
func (draft Publication) earlierPublication(r *history.Release) *history.Revision {
	last := findPublication(r, draft.Version)
	ofOtherRing := history.Find(r.VersionsAndPromotions(), func(v *history.Revision) bool {
		publishesSameVersion := v.Version == draft.Version && v.PromotesNumber == 0
		return publishesSameVersion && !bytes.Equal(v.ScopeDigest, last.ScopeDigest) && draft.repeats(r, v)
	})
	return cmp.Or(ofOtherRing, last)
}

// repeats reports whether a draft merely publishes v again, so that only the missing orders need to be sent. With
// rings, publishing the same version for other machines is a new revision instead.
func (draft Publication) repeats(r *history.Release, v *history.Revision) bool {
	if !r.HasNoBlockingGap() || !canReuseRevision(r, v) {
		return false
	}
	if !v.UsesRings {
		return true
	}
	addsOnlyFlag := draft.RemoveUnselected && !v.KeepsOnlySelected
	return !addsOnlyFlag && bytes.Equal(v.ScopeDigest, draft.ScopeDigest)
}

// checkSameContent returns an error unless a draft has the same command, files and options as v, the existing version with its
// name. Only the window may differ, and only if the draft selects other machines.
func (draft Publication) checkSameContent(v *history.Revision, work *history.Body) error {
	digest, err := work.Digest(v)
	same := bytes.Equal(digest, v.ContentDigest)
	if !same && v.UsesRings && !bytes.Equal(v.ScopeDigest, draft.ScopeDigest) {
		digest, err = work.WithoutWindow().Digest(v)
		same = bytes.Equal(digest, v.ContentDigest) || bytes.Equal(digest, v.DigestWithoutWindow)
	}
	addsEach := work.Work.EachName != "" && v.EntriesRevision == 0
	if differs := !same || addsEach; err == nil && differs {
		return fault.New(fault.Refused, CodeVersionDiffers,
			"%s was already published with different scripts, files, options or machines, and versions cannot be changed", v.Mark()).
			WithSteps(remedy.Fix("publish this as a new version"))
	}

	return err
}
