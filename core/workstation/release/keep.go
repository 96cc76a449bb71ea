package release

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/operator"
)

// inUse returns the revisions that machines get now or after one rollback, and the revisions that supply their entries.
func (r *Release) inUse() []*Revision {
	withFiles := r.needed(fewestGood)
	for _, m := range r.machines {
		if v := r.frozenAt(m); v != nil && !slices.Contains(withFiles, v) {
			withFiles = append(withFiles, v, cmp.Or(v.base, v))
		}
	}
	sets := r.neededSets(withFiles)
	return slices.DeleteFunc(slices.Clone(r.revisions), func(v *Revision) bool {
		ownsSet := sets[v.Number] && isGood(v) && r.rights.wasFull(v.EntriesBy)
		return !slices.Contains(withFiles, v) && !v.NewEntries && !ownsSet
	})
}

// toKeep returns the revisions that are held or undecided.
func (r *Release) toKeep() []*Revision {
	return slices.DeleteFunc(r.inUse(), func(v *Revision) bool {
		if r.checkNotHeld(v) != nil {
			return v.unreadable != nil && !slices.Contains(r.inForce(), v)
		}
		return v.state != Undecided || !v.canBeKept() && !slices.Contains(r.inForce(), v)
	})
}

// ReasonsToKeep describes each held or undecided version. It returns an error if the caller cannot keep all of them.
func (b *Book) ReasonsToKeep(r *Release) (reasons []string, err error) {
	if err := cmp.Or(r.checkComplete(), b.shelf.requireFull(r, "fleet release keep")); err != nil {
		return nil, err
	}
	for _, v := range r.toKeep() {
		held := r.checkNotHeld(v) != nil
		switch {
		case v.unreadable != nil:
			return nil, v.unreadable
		case !held && !v.canBeKept():
			return nil, undecidedError(v)
		case held:
			if err := b.requireAdmin(r); err != nil {
				return nil, err
			}
		}
		does := "runs " + describeWork(v.body.Work) + " on"
		if v.NewEntries {
			does = "replaces the entries of"
		}
		signed := time.UnixMilli(v.Number).Format(time.DateTime)
		reasons = append(reasons, fmt.Sprintf("%s; it was signed at %s, and %s %s", fault.Of(r.checkUsable(v)).Msg, signed, does, v.Selection()))
	}
	return reasons, nil
}

func (b *Book) requireAdmin(r *Release) error {
	own, err := b.shelf.ownKey(r)
	if err == nil && !own.Admin {
		return fault.New(fault.Refused, wire.CodeForbidden, "only an administrator of the team keeps a release that is held")
	}
	return err
}

func describeWork(w orderspec.Work) string {
	if len(w.Script) > 0 {
		return fmt.Sprintf("the script %s (SHA-256 %.16s…)", printable.Line(string(w.Argv[0])), wire.ScriptDigest(w.Script))
	}
	return printable.Line(quoteCommand(w))
}

func quoteCommand(w orderspec.Work) string {
	words := make([]string, len(w.Argv))
	for i, word := range w.Argv {
		words[i] = string(word)
	}
	return printable.Shell(words...)
}

// Keep accepts the versions that ReasonsToKeep has described. It then restores their health checks and waiting orders.
func (b *Book) Keep(ctx context.Context, r *Release) ([]Step, error) {
	revisions := r.toKeep()
	for _, v := range revisions {
		followsBase := v.base != nil && slices.Contains(revisions, v.base) && v.batch == nil
		if v.state == Undecided && v.canBeKept() && !followsBase {
			if err := b.shelf.signVerdict(ctx, r, v, verdictDoc{State: Good, Decided: true}); err != nil {
				return nil, err
			}
		}
	}
	return b.adopt(ctx, r, revisions, nil)
}

// adopt signs, with the caller's key, each part of these revisions that relies on a former or leaving key.
func (b *Book) adopt(ctx context.Context, r *Release, revisions []*Revision, leaving []string) ([]Step, error) {
	kept := map[int64]bool{}
	for _, v := range revisions {
		changesAuthor := v.held != nil || v.isBy(leaving)
		if err := b.adoptVerdict(ctx, r, v, changesAuthor, leaving); err != nil {
			return nil, err
		}
		if err := b.adoptEntries(ctx, r, v, leaving); err != nil {
			return nil, err
		}
		if !changesAuthor {
			continue
		}
		if err := b.adoptDocument(ctx, r, v); err != nil {
			return nil, err
		}
		kept[v.Mark().Number] = true
	}
	fresh, err := Open(ctx, b.client, r.Name)
	if err != nil {
		return nil, err
	}
	isKept := func(o wire.OrderRecord) bool {
		return o.Release != nil && o.Release.Name == r.Name && kept[o.Release.Number]
	}
	for _, m := range fresh.Release(r.Name).machines {
		waiting := slices.DeleteFunc(m.waitingFor(r.Name), func(o wire.OrderRecord) bool { return !isKept(o) })
		if err := fresh.withdraw(ctx, m, waiting); err != nil { // they name the former author
			return nil, err
		}
		m.expire(func(o wire.OrderRecord) bool {
			return isKept(o) && (o.State == wire.OrderRefused || o.State == wire.OrderCancelled)
		})
	}
	return fresh.Sync(ctx, Sync{kept: kept})
}

// isBy reports whether one of these keys has signed a revision, or has written its work.
func (v *Revision) isBy(keys []string) bool {
	return slices.Contains(keys, v.signer) || slices.Contains(keys, v.Author)
}

// adoptVerdict records a revision's state if its verdict is about to become invalid. That happens when the verdict's signer
// leaves, and for a job's verdict also when the version gets a new author.
func (b *Book) adoptVerdict(ctx context.Context, r *Release, v *Revision, changesAuthor bool, leaving []string) error {
	if !v.hasBatch() || v.state != Good && v.state != Failed {
		return nil
	}
	doc := verdictDoc{State: v.state}
	if old := v.verdict; old != nil {
		if old.doc.State == v.state && r.trustOf(old.signer) == full && !slices.Contains(leaving, old.signer) {
			return nil
		}
		doc.Aborted = v.isAborted()
		doc.Decided = old.doc.Decided && isGood(v)
	} else if !changesAuthor {
		return nil
	}
	return b.shelf.signVerdict(ctx, r, v, doc)
}

// adoptDocument signs the document that the person was shown, and removes the former signatures.
func (b *Book) adoptDocument(ctx context.Context, r *Release, v *Revision) error {
	former := r.objectsOf(kindVersion, v.Number)
	doc := v.versionDoc
	doc.Author, doc.Reach = "", v.origin()
	doc.Guarded = v.Guarded || !r.rights.wasFull(v.author()) && (v.Files != 0 || v.Entries != 0)
	if err := writeDocument(ctx, b.shelf, r, doc, v.Mark().String()); err != nil {
		return err
	}
	written := r.objects[len(r.objects)-1] // an interrupted command can have written it before
	return b.shelf.remove(ctx, r, slices.DeleteFunc(former, func(o object) bool { return o == written }))
}

func (b *Book) adoptEntries(ctx context.Context, r *Release, v *Revision, leaving []string) error {
	for _, o := range slices.Clone(r.objects) {
		signer := r.rights.signerOf(o)
		stays := r.rights.mayAddEntries(signer, r.Name) && !slices.Contains(leaving, signer)
		if o.kind != kindEntries && o.kind != kindCopies || !v.uses(o) || stays {
			continue
		}
		file, err := b.shelf.store.Get(ctx, o.name)
		if err != nil {
			return operator.DepotFault(err)
		}
		signed, err := openDocument[header](b.shelf.team.Chain.Identity, o, file)
		hasCounted := err == nil && signed.signer == signer && (r.rights.wasFull(signer) || signer == v.EntriesBy)
		if hasCounted {
			if err := b.shelf.writeText(ctx, r, signed.doc, teamlist.File(file).Text(), "a part of "+v.Mark().String()); err != nil {
				return err
			}
		}
		if err := b.shelf.remove(ctx, r, []object{o}); err != nil {
			return err
		}
	}
	return nil
}

// SignCancel records that the version or promotion with this batch is not good. "cancelled" says that the command has
// cancelled the batch. Otherwise it only decides about an undecided version. It reports whether the version is cancelled now.
func (b *Book) SignCancel(ctx context.Context, live *wire.Batch, cancelled bool) (bool, error) {
	r := b.Release(live.About.Release.Name)
	v := find(r.history(), func(v *Revision) bool { return v.batchID() == live.ID && v.Submitter == live.Submitter })
	switch {
	case v == nil, v.state == Failed:
		return false, nil
	case v.state == Cancelled:
		return true, nil
	case !cancelled && v.state != Undecided:
		return false, nil
	}
	if err := b.shelf.requireFull(r, "that"); err != nil {
		return false, err
	}
	b.client.Urgent = true
	err := b.shelf.signVerdict(ctx, r, v, verdictDoc{State: Cancelled})
	return err == nil, err
}
