package release

import (
	"context"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// unfinishedFor is how long files and entries may wait for the document of their version.
const unfinishedFor = 24 * time.Hour

// tidy records what the plane has shown about a release, and removes the versions that nobody needs. A job removes only
// what it has written.
func (b *Book) tidy(ctx context.Context, r *Release) error {
	if r.later != "" {
		return nil
	}
	kept, err := b.needed(ctx, r)
	if err != nil {
		return err
	}
	for _, v := range kept {
		if err := b.record(ctx, v); err != nil {
			return err
		}
	}
	unneeded := b.unneeded(r, append(kept, b.undecided(r)...))
	if len(unneeded) == 0 {
		return nil
	}
	own, err := b.ownKey()
	if err != nil {
		return err
	}
	if own.Kind() != wire.SignerFull {
		unneeded = slices.DeleteFunc(unneeded, func(o object) bool { return !r.isWrittenBy(o, own.Fingerprint) })
	}
	return b.remove(ctx, r, unneeded)
}

// needed returns the latest version, the last two good ones, and those that a machine may be downloading.
func (b *Book) needed(ctx context.Context, r *Release) ([]*Version, error) {
	if r.latest() == nil { // the upload of its first version was cut off
		return nil, nil
	}
	kept := []*Version{r.latest()}
	good, err := b.lastGood(ctx, r)
	if good != nil && err == nil {
		var previous *Version
		previous, err = b.previousGood(ctx, good)
		kept = append(kept, good, previous)
	}
	if err == nil {
		_, err = b.judge(ctx, r.latest())
	}
	for _, m := range b.machines {
		for _, o := range m.report.Orders {
			if o.Release != nil && o.Release.Name == r.Name && !wire.OrderEnded(o.State) && !slices.Contains(kept, r.version(o.Release.Number)) {
				kept = append(kept, r.version(o.Release.Number))
			}
		}
	}
	return slices.DeleteFunc(kept, func(v *Version) bool { return v == nil }), err
}

// undecided returns the versions that can be one of the last two good ones on a computer that knows more keys and machines.
// Book.needed must have judged them.
func (b *Book) undecided(r *Release) (list []*Version) {
	good := map[string]bool{}
	for _, v := range r.versions {
		switch j := v.judged; {
		case len(good) == 2:
			return list
		case b.trustOf(v.signer, r.Name) == stranger:
			list = append(list, v)
		case v.removes():
			return list
		case j == nil:
		case j.state == Good:
			good[v.Version] = true
		case j.state == Unproven && j.batch != nil && j.batch.Counts.Succeeded >= max(v.Canary, 1):
			list = append(list, v)
		}
	}
	return list
}

// unneeded returns the objects that the kept versions do not use, with the documents of versions first.
func (b *Book) unneeded(r *Release, kept []*Version) []object {
	var versions, parts []object
	for _, o := range r.shelved {
		switch {
		case slices.ContainsFunc(kept, func(v *Version) bool { return v.uses(o) }):
		case o.kind == kindVersion && r.version(o.number) != nil:
			versions = append(versions, o)
		case !slices.Contains([]string{kindVerdict, kindFiles, kindEntries, kindCopies}, o.kind):
		case slices.ContainsFunc(r.versions, func(v *Version) bool { return v.uses(o) }), b.now().Sub(time.UnixMilli(o.number)) > unfinishedFor:
			parts = append(parts, o)
		}
	}
	return append(versions, parts...)
}

func (v *Version) uses(o object) bool {
	switch o.kind {
	case kindFiles:
		return o.number == v.Files
	case kindEntries, kindCopies:
		return o.number == v.Entries
	}
	return o.number == v.Number
}

func (r *Release) isWrittenBy(o object, fingerprint string) bool {
	if o.kind != kindFiles {
		return o.signer == signerTag(fingerprint)
	}
	uploader := r.version(o.number)
	return uploader != nil && uploader.signer == fingerprint
}
