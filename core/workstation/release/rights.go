package release

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch"
)

// trust says how far a key's signature counts for one release.
type trust int

const (
	former  trust = iota // it was removed, has expired, or may not publish this release
	limited              // it may publish the release within its limits
	full
)

// rights has the keys of a team at one time.
type rights struct {
	keys   []teamlist.Key // those that count
	former []teamlist.Former
	past   map[string][]wire.Signer // by fingerprint, all rights that a key has had in any list
	byTag  map[string]string        // the fingerprints in past, by signerTag
	now    time.Time
}

// newRights takes the keys that count, the removed keys, and the keys of all lists.
func newRights(keys []teamlist.Key, removed []teamlist.Former, listed []teamlist.Key, now time.Time) rights {
	t := rights{keys, removed, map[string][]wire.Signer{}, map[string]string{}, now}
	byPerson := map[string][]wire.Signer{}
	for _, key := range slices.Concat(keys, listed) {
		t.past[key.Fingerprint] = append(t.past[key.Fingerprint], key.Signer)
		byPerson[key.Comment] = append(byPerson[key.Comment], key.Signer)
	}
	for _, key := range removed {
		if t.past[key.Fingerprint] == nil { // no list names a key that its holder has added
			t.past[key.Fingerprint] = byPerson[key.Name]
		}
	}
	for fingerprint := range t.past {
		t.byTag[signerTag(fingerprint)] = fingerprint
	}
	return t
}

// listedKeys returns each line of the team's lists once.
func listedKeys(accepted *teamlist.InForce) []teamlist.Key {
	var all teamlist.Roster
	seen := map[string]bool{}
	for _, list := range accepted.Lists() {
		for _, member := range list.Members {
			if lines := strings.Join(member.Keys, "\n"); !seen[lines] {
				seen[lines] = true
				all.Members = append(all.Members, member)
			}
		}
	}
	return all.Keys()
}

// admits reports whether a key has ever had the right to write this kind of document. All other documents do not exist.
func (t rights) admits(fingerprint, release, kind string) bool {
	return slices.ContainsFunc(t.past[fingerprint], func(key wire.Signer) bool {
		switch kind {
		case kindVersion, kindVerdict:
			return key.MayPublish(release)
		case kindEntries, kindCopies:
			return key.MayPublish(release) && (!key.Confined() || key.Limits.Files)
		}
		return key.Kind() == wire.SignerFull
	})
}

// wasFull reports whether a key is or was that of a full member.
func (t rights) wasFull(fingerprint string) bool {
	return slices.ContainsFunc(t.past[fingerprint], func(key wire.Signer) bool { return key.Kind() == wire.SignerFull })
}

// wasNarrowed reports whether a former member's key has been a limited key too. It could then still write to the depot.
func (t rights) wasNarrowed(fingerprint string) bool {
	isLimited := func(key wire.Signer) bool { return key.Kind() != wire.SignerFull }
	key, counts := teamlist.FindKey(t.keys, fingerprint)
	return (!counts || isLimited(key.Signer)) && t.wasFull(fingerprint) && slices.ContainsFunc(t.past[fingerprint], isLimited)
}

// reaches reports whether a key counts, or has counted, on the machine with this address. For "", that means all machines.
func (t rights) reaches(fingerprint, address string) bool {
	return slices.ContainsFunc(t.past[fingerprint], func(key wire.Signer) bool { return key.CountsOn(address) })
}

// withEarlierScripts returns a key that may also run the earlier texts of its scripts. A new text ends no published version.
func (t rights) withEarlierScripts(key wire.Signer) wire.Signer {
	if !key.Confined() {
		return key
	}
	allowed := map[string]bool{}
	for _, script := range key.Limits.Scripts {
		allowed[script.Name] = true
	}
	limits := *key.Limits
	limits.Scripts = slices.Clone(limits.Scripts)
	for _, earlier := range t.past[key.Fingerprint] {
		if earlier.Limits == nil {
			continue
		}
		for _, script := range earlier.Limits.Scripts {
			if allowed[script.Name] {
				limits.Scripts = append(limits.Scripts, script)
			}
		}
	}
	key.Limits = &limits
	return key
}

func (t rights) trustOf(fingerprint, release string) trust {
	key, counts := teamlist.FindKey(t.keys, fingerprint)
	switch {
	case !counts, key.Expired(t.now), !key.MayPublish(release):
		return former
	case key.Kind() != wire.SignerFull:
		return limited
	}
	return full
}

// mayAddEntries reports whether a key's entries and copies count.
func (t rights) mayAddEntries(fingerprint, release string) bool {
	key, _ := teamlist.FindKey(t.keys, fingerprint)
	return t.trustOf(fingerprint, release) >= limited && (!key.Confined() || key.Limits.Files)
}

// signerOf returns the fingerprint for the tag in a document's name, or "" for a stranger.
func (t rights) signerOf(o object) string { return t.byTag[o.signer] }

// personOf returns the name of a key's holder.
func (t rights) personOf(fingerprint string) string {
	if key, counts := teamlist.FindKey(t.keys, fingerprint); counts {
		return key.Comment
	}
	for _, key := range t.former {
		if key.Fingerprint == fingerprint {
			return key.Name
		}
	}
	return fingerprint
}

// CodeHeld is the code of the error for a version for which no member signs.
const CodeHeld = "release_held"

func heldError(v *Version, format string, args ...any) *fault.Error {
	return fault.New(fault.Refused, CodeHeld, "%s is held, because %s", v.Mark(), fmt.Sprintf(format, args...)).
		WithSteps(
			remedy.Fix("if you trust that version", "release", "keep", v.Release).AsAdmin(),
			remedy.Fix("or take it back", "release", "back", v.Release),
		)
}

// setBody gives a version its opened body. It confines the work of a limited key as a machine would, because another key
// may sign it.
func (r *Release) setBody(v *Version, opened body) {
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
	hasFiles := len(opened.Work.Files) > 0
	if err != nil || hasFiles != (opened.Files != nil) || hasFiles != (v.Files != 0) || len(opened.Work.Argv) == 0 {
		v.unreadable = fmt.Errorf("%s is damaged", v.Mark())
		return
	}
	v.body = &opened
	v.selects = r.withinReach(v, matches)
	key, counts := teamlist.FindKey(r.rights.keys, v.author())
	if !counts {
		v.forbidden = heldError(v, "the key of %s that published it was removed", r.rights.personOf(v.author()))
		return
	}
	if v.forbidden = r.checkStillFull(v); v.forbidden != nil {
		return
	}
	job := opened.job()
	if err := job.Confine(r.rights.withEarlierScripts(key.Signer), r.rights.now); err != nil {
		v.forbidden = heldError(v, "it is outside the limits of %s: %s", key.Comment, err)
		return
	}
	v.body.Work = job.Work
}

// checkStillFull returns an error if a link needs a full member, and its signer is none any more.
func (r *Release) checkStillFull(v *Version) error {
	needsMember := v.Author != "" || v.Reach != "" || v.Only || v.Promotes != 0 || v.NewEntries
	if needsMember && r.trustOf(v.signer) != full {
		return heldError(v, "the key of %s that changed it was removed or narrowed", r.rights.personOf(v.signer))
	}
	return nil
}

// withinReach narrows a version's selection to the machines that its first author reaches.
func (r *Release) withinReach(v *Version, matches func(*machine) bool) func(*machine) bool {
	origin := v.origin()
	return func(m *machine) bool { return matches(m) && r.rights.reaches(origin, m.address) }
}

// job returns the work of a version, without machines, files and entries.
func (w *body) job() batch.Job {
	return batch.Job{Work: w.Work, Values: batch.Values{Env: w.Env, Input: w.Input}}
}

// checkPublisher returns an error unless the key that has published a version could sign its orders today.
func (v *Version) checkPublisher() error { return cmp.Or(v.unreadable, v.forbidden) }

// checkEntries returns an error if a key has added entries that it could not add today. It needs only their names.
func (r *Release) checkEntries(v *Version) error {
	if v.Entries == 0 {
		return nil
	}
	for _, o := range r.objectsOf(kindEntries, v.Entries) {
		if signer := r.rights.signerOf(o); signer != "" && !r.rights.mayAddEntries(signer, r.Name) {
			return heldError(v, "its entries come from a key of %s that was removed or narrowed", r.rights.personOf(signer))
		}
	}
	return nil
}

// checkNotHeld returns an error unless a member may sign orders for a version.
func (r *Release) checkNotHeld(v *Version) error {
	if err := v.checkPublisher(); err != nil {
		return err
	}
	if by := v.vouchedBy; by != "" && r.trustOf(by) != full {
		return heldError(v, "only a former key of %s says that it is good", r.rights.personOf(by))
	}
	if v.base != nil {
		return r.checkNotHeld(v.base)
	}
	for _, link := range r.versions {
		if link.NewEntries && v.Entries != 0 && link.Entries > v.Entries && cmp.Or(link.forbidden, r.checkEntries(link)) != nil {
			return heldError(v, "some entries come from a key of %s that was removed or narrowed", r.rights.personOf(link.signer))
		}
	}
	return r.checkEntries(v)
}
