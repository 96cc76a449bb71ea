package release

import (
	"cmp"
	"fmt"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/teamlist"
)

// CodeHeld is the code of the error for a held version: see checkNotHeld.
const CodeHeld = "release_held"

func heldError(v *Revision, format string, args ...any) *fault.Error {
	return fault.New(fault.Refused, CodeHeld, "%s is held, because %s", v.Mark(), fmt.Sprintf(format, args...)).
		WithSteps(
			remedy.Fix("if you trust that version", "release", "keep", v.Release).AsAdmin(),
			remedy.Fix("or take it back", "release", "back", v.Release),
		)
}

// setBody gives a version its decrypted body, and notes whether the version is damaged or held.
func (r *Release) setBody(v *Revision, opened body) {
	if v.Promotes != 0 {
		r.setPromotion(v, opened)
		return
	}
	// The limits of a key judge the work, so nothing else may decide what the orders contain.
	opened.Work.Release = new(v.Mark())
	opened.Work.Each = ""
	if v.Entries != 0 {
		opened.Work.Each = v.EachName
	}
	opened.Work.GuardFiles = opened.Work.GuardFiles || v.Guarded
	matches, err := opened.Machines.matcher()
	if err != nil || !opened.isConsistentWith(v) {
		v.unreadable = fmt.Errorf("%s is damaged", v.Mark())
		return
	}
	v.body = &opened
	v.selects = r.withinReach(v, matches)
	v.held = r.confineToAuthor(v)
}

// isConsistentWith reports whether a body has a command, and agrees with its document on whether there are files.
func (w body) isConsistentWith(v *Revision) bool {
	namesFiles := len(w.Work.Files) > 0
	hasArchive := w.Files != nil
	hasPieces := v.Files != 0
	return len(w.Work.Argv) > 0 && namesFiles == hasArchive && namesFiles == hasPieces
}

// confineToAuthor applies the author's present limits to the work of a version, as a machine would. Otherwise a member who
// signs the orders would lend her rights to a job. It returns why the version is held, or nil.
func (r *Release) confineToAuthor(v *Revision) error {
	key, listed := teamlist.FindKey(r.rights.keys, v.author())
	if !listed {
		return heldError(v, "the key of %s that published it was removed", r.rights.personOf(v.author()))
	}
	if err := r.checkStillFull(v); err != nil {
		return err
	}
	job := v.body.job()
	if err := job.Confine(r.rights.withEarlierScripts(key.Signer), r.rights.now); err != nil {
		return heldError(v, "it is outside the limits of %s: %s", key.Comment, err)
	}
	v.body.Work = job.Work
	return nil
}

// checkStillFull returns an error if only a full member may sign a revision, and its signer is no longer a full member.
func (r *Release) checkStillFull(v *Revision) error {
	signsForAnother := v.Author != "" || v.Reach != ""
	changesRings := v.Only || v.Promotes != 0
	needsMember := signsForAnother || changesRings || v.NewEntries
	if needsMember && r.trustOf(v.signer) != full {
		return heldError(v, "the key of %s that changed it was removed or narrowed", r.rights.personOf(v.signer))
	}
	return nil
}

// withinReach narrows a version's selection to the machines that its first author reaches.
func (r *Release) withinReach(v *Revision, matches func(*machine) bool) func(*machine) bool {
	origin := v.origin()
	return func(m *machine) bool { return matches(m) && r.rights.reaches(origin, m.address) }
}

// checkPublisher returns an error unless the key that has published a version could sign its orders today.
func (v *Revision) checkPublisher() error { return cmp.Or(v.unreadable, v.held) }

// checkEntries returns an error if a key has added entries that it could not add today. It needs only their names.
func (r *Release) checkEntries(v *Revision) error {
	if v.Entries == 0 {
		return nil
	}
	for _, o := range r.objectsOf(kindEntries, v.Entries) {
		if signer := r.rights.signerOf(o); !r.rights.mayAddEntries(signer, r.Name) {
			return heldError(v, "its entries come from a key of %s that was removed or narrowed", r.rights.personOf(signer))
		}
	}
	return nil
}

// checkNotHeld returns an error if a version is held: its work, its verdict or its entries rely on a key that has lost the
// right to write them. No member signs orders for a held version.
func (r *Release) checkNotHeld(v *Revision) error {
	if err := v.checkPublisher(); err != nil {
		return err
	}
	if by := v.vouchedBy; by != "" && r.trustOf(by) != full {
		return heldError(v, "only a former key of %s says that it is good", r.rights.personOf(by))
	}
	if v.base != nil {
		return r.checkNotHeld(v.base)
	}
	if v.Entries == 0 {
		return nil
	}
	for _, revision := range r.revisions {
		if r.overridesEntries(revision, v) && cmp.Or(revision.held, r.checkEntries(revision)) != nil {
			return heldError(v, "some entries come from a key of %s that was removed or narrowed", r.rights.personOf(revision.signer))
		}
	}
	return r.checkEntries(v)
}
