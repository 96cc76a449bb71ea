package release

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch"
)

// trust says how far a key's signature counts for one release.
type trust int

const (
	stranger trust = iota // the team has never had the key
	former                // it was removed, has expired, or may not publish this release
	limited               // it may publish the release within its limits
	full
)

// rights has the keys of a team at one time.
type rights struct {
	keys   []teamlist.Key // those that count
	former []teamlist.Former
	now    time.Time
}

func (t rights) trustOf(fingerprint, release string) trust {
	key, counts := teamlist.FindKey(t.keys, fingerprint)
	switch {
	case !counts && slices.ContainsFunc(t.former, func(f teamlist.Former) bool { return f.Fingerprint == fingerprint }):
		return former
	case !counts:
		return stranger
	case key.Expired(t.now), key.Confined() && !slices.Contains(key.Limits.Releases, release):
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
func (t rights) signerOf(o object) string {
	for _, key := range t.keys {
		if signerTag(key.Fingerprint) == o.signer {
			return key.Fingerprint
		}
	}
	for _, key := range t.former {
		if signerTag(key.Fingerprint) == o.signer {
			return key.Fingerprint
		}
	}
	return ""
}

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
		WithHint("as an administrator, run fleet release keep %s, or take it back: fleet release back %[1]s", v.Release)
}

func strangerError(v *Version) error {
	return heldError(v, "this computer does not know its key %s", v.signer).
		WithHint("pull the team's directory; if the key stays unknown, run: fleet release back %s", v.Release)
}

// checkKnown returns an error if a stranger has signed a version after this one, which can be nil. The team's directory is
// then probably out of date, and the stranger's version may be the last good one.
func (r *Release) checkKnown(good *Version) error {
	for _, v := range r.versions {
		switch {
		case r.isFromStranger(v):
			return strangerError(v)
		case v == good, v.removes():
			return nil
		}
	}
	return nil
}

// setBody gives a version its opened body. It confines the work of a limited key as a machine would, because another key
// may sign it.
func (r *Release) setBody(v *Version, opened body) {
	// The limits of a key judge the work, so nothing else may decide what the orders contain.
	opened.Work.Release = new(v.Mark())
	opened.Work.Each = ""
	if v.Entries != 0 {
		opened.Work.Each = v.EachName
	}
	hasFiles := len(opened.Work.Files) > 0
	if hasFiles != (opened.Files != nil) || hasFiles != (v.Files != 0) || len(opened.Work.Argv) == 0 {
		v.unreadable = fmt.Errorf("%s is damaged", v.Mark())
		return
	}
	v.body = &opened
	key, counts := teamlist.FindKey(r.rights.keys, v.signer)
	if !counts {
		v.forbidden = heldError(v, "the key of %s that published it was removed", r.rights.personOf(v.signer))
		return
	}
	job := opened.job()
	if err := job.Confine(key.Signer, r.rights.now); err != nil {
		v.forbidden = heldError(v, "it is outside the limits of %s: %s", key.Comment, err)
		return
	}
	v.body.Work = job.Work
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
	if by := v.vouchedBy; by != "" && r.trustOf(by) < limited {
		return heldError(v, "only a former key of %s says that it is good", r.rights.personOf(by))
	}
	return r.checkEntries(v)
}
