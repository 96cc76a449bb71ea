package release

import (
	"fmt"
	"slices"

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

func (b *Book) trustOf(fingerprint, release string) trust {
	key, counts := teamlist.FindKey(b.keys, fingerprint)
	switch {
	case !counts && b.team.List.IsFormer(fingerprint):
		return former
	case !counts:
		return stranger
	case key.Expired(b.now()), key.Confined() && !slices.Contains(key.Limits.Releases, release):
		return former
	case key.Kind() != wire.SignerFull:
		return limited
	}
	return full
}

// mayAddEntries reports whether a key's entries and copies count.
func (b *Book) mayAddEntries(fingerprint, release string) bool {
	key, _ := teamlist.FindKey(b.keys, fingerprint)
	return b.trustOf(fingerprint, release) >= limited && (!key.Confined() || key.Limits.Files)
}

// signerOf returns the fingerprint for the tag in a document's name, or "" for a stranger.
func (b *Book) signerOf(o object) string {
	for _, key := range b.keys {
		if signerTag(key.Fingerprint) == o.signer {
			return key.Fingerprint
		}
	}
	for _, key := range b.team.List.Former {
		if signerTag(key.Fingerprint) == o.signer {
			return key.Fingerprint
		}
	}
	return ""
}

// personOf returns the name of a key's holder.
func (b *Book) personOf(fingerprint string) string {
	if key, counts := teamlist.FindKey(b.keys, fingerprint); counts {
		return key.Comment
	}
	for _, key := range b.team.List.Former {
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
func (b *Book) checkKnown(r *Release, good *Version) error {
	for _, v := range r.versions {
		switch unknown := b.trustOf(v.signer, r.Name) == stranger; {
		case unknown:
			return strangerError(v)
		case v == good, v.removes():
			return nil
		}
	}
	return nil
}

// open returns the body of a version whose signer the team knows.
func (b *Book) open(v *Version) (*body, error) {
	if v.opened != nil {
		return v.opened, nil
	}
	if b.trustOf(v.signer, v.Release) == stranger {
		return nil, strangerError(v)
	}
	opened, err := unseal[body](b, v.Body)
	if err != nil {
		return nil, err
	}
	// The limits of a key judge the work, so nothing else may decide what the orders contain.
	opened.Work.Release = new(v.Mark())
	opened.Work.Each = ""
	if v.Entries != 0 {
		opened.Work.Each = v.EachName
	}
	hasFiles := len(opened.Work.Files) > 0
	if hasFiles != (opened.Files != nil) || hasFiles != (v.Files != 0) || len(opened.Work.Argv) == 0 {
		return nil, fmt.Errorf("%s is damaged", v.Mark())
	}
	v.opened = &opened
	return v.opened, nil
}

// job returns the work of a version, without machines, files and entries.
func (w *body) job() batch.Job {
	return batch.Job{Work: w.Work, Values: batch.Values{Env: w.Env, Input: w.Input}}
}

// checkSigner returns an error unless the key that has published a version could sign its orders today. It confines
// the work of a limited key as a machine would, because another key is about to sign it.
func (b *Book) checkSigner(v *Version) error {
	work, err := b.open(v)
	if err != nil {
		return err
	}
	key, counts := teamlist.FindKey(b.keys, v.signer)
	if !counts {
		return heldError(v, "the key of %s that published it was removed", b.personOf(v.signer))
	}
	job := work.job()
	if err := job.Confine(key.Signer, b.now()); err != nil {
		return heldError(v, "it is outside the limits of %s: %s", key.Comment, err)
	}
	work.Work = job.Work
	return nil
}

// checkEntries returns an error if a key has added entries that it could not add today. It reads no document.
func (b *Book) checkEntries(v *Version) error {
	if v.Entries == 0 {
		return nil
	}
	for _, o := range v.release.objects(kindEntries, v.Entries) {
		if signer := b.signerOf(o); signer != "" && !b.mayAddEntries(signer, v.Release) {
			return heldError(v, "its entries come from a key of %s that was removed or narrowed", b.personOf(signer))
		}
	}
	return nil
}

// held returns an error unless a member may sign orders for a version that has been judged.
func (b *Book) held(v *Version) error {
	if err := b.checkSigner(v); err != nil {
		return err
	}
	if by := v.judged.vouchedBy; by != "" && b.trustOf(by, v.Release) < limited {
		return heldError(v, "only a former key of %s says that it is good", b.personOf(by))
	}
	return b.checkEntries(v)
}

// requireFull returns an error unless the command's key has all rights.
func (b *Book) requireFull(what string) error {
	key, err := b.ownKey()
	if err == nil && key.Kind() != wire.SignerFull {
		return fault.New(fault.Refused, wire.CodeForbidden, "%s needs the key of a full member, and the key of %s is limited", what, key.Comment)
	}
	return err
}
