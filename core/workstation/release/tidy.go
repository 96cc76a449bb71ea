package release

import (
	"context"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// unfinishedFor is how long files and entries may wait for the document of their version.
const unfinishedFor = 24 * time.Hour

// Conclude records what has become of a version after its batch, and removes older ones. It returns a sentence on that
// version, which can be empty. It reads the release again, because colleagues can have changed it while the batch ran.
func (b *Book) Conclude(ctx context.Context, mark wire.ReleaseMark) (fate string, _ error) {
	if b.Release(mark.Name).version(mark.Number) == nil {
		return "", nil
	}
	fresh, err := Open(ctx, b.client, mark.Name)
	if err != nil {
		return "", err
	}
	r := fresh.Release(mark.Name)
	if !mark.Removes() {
		fate = r.fateOf(mark)
	}
	return fate, fresh.shelf.tidy(ctx, r)
}

// tidy records what the plane has shown about a release, and removes the versions that nobody needs. A job removes only
// what it has written.
func (s *shelf) tidy(ctx context.Context, r *Release) error {
	if !r.isComplete() {
		return nil
	}
	kept := r.needed()
	for _, v := range kept {
		if err := s.writeVerdict(ctx, r, v); err != nil {
			return err
		}
	}
	unneeded := r.unneeded(append(kept, r.undecided()...))
	if len(unneeded) == 0 {
		return nil
	}
	own, err := s.ownKey(r)
	if err != nil {
		return err
	}
	if own.Kind() != wire.SignerFull {
		unneeded = slices.DeleteFunc(unneeded, func(o object) bool { return !r.isWrittenBy(o, own.Fingerprint) })
	}
	return s.remove(ctx, r, unneeded)
}

// needed returns the latest version, the last two good ones, and those that a machine may be downloading.
func (r *Release) needed() []*Version {
	kept := []*Version{r.latest()}
	if good := r.lastGood(); good != nil {
		kept = append(kept, good, r.previousGood(good))
	}
	for _, m := range r.machines {
		for _, o := range m.report.Orders {
			if o.Release != nil && o.Release.Name == r.Name && !wire.OrderEnded(o.State) && !slices.Contains(kept, r.version(o.Release.Number)) {
				kept = append(kept, r.version(o.Release.Number))
			}
		}
	}
	return slices.DeleteFunc(kept, func(v *Version) bool { return v == nil })
}

// undecided returns the versions that can be one of the last two good ones on a computer that knows more keys and machines.
func (r *Release) undecided() (list []*Version) {
	good := map[string]bool{}
	for _, v := range r.versions {
		switch {
		case len(good) == 2:
			return list
		case r.isFromStranger(v):
			list = append(list, v)
		case v.removes():
			return list
		case v.state == Good:
			good[v.Version] = true
		case v.state == Unproven && v.batch != nil && v.batch.Counts.Succeeded >= v.proofsNeeded():
			list = append(list, v)
		}
	}
	return list
}

// unneeded returns the objects that the kept versions do not use, with the documents of versions first.
func (r *Release) unneeded(kept []*Version) []object {
	var versions, parts []object
	for _, o := range r.objects {
		switch {
		case slices.ContainsFunc(kept, func(v *Version) bool { return v.uses(o) }):
		case o.kind == kindVersion && r.version(o.number) != nil:
			versions = append(versions, o)
		case !slices.Contains([]string{kindVerdict, kindFiles, kindEntries, kindCopies}, o.kind):
		case slices.ContainsFunc(r.versions, func(v *Version) bool { return v.uses(o) }), r.rights.now.Sub(time.UnixMilli(o.number)) > unfinishedFor:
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
