package release

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/standing"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/operator"
)

// Previous returns the version to which Back returns: the last good one if the latest is not good or is held, and
// otherwise the good one before it. It never returns one that was taken back, so the command can be repeated.
func (b *Book) Previous(ctx context.Context, r *Release) (*Version, error) {
	if err := r.checkComplete(); err != nil {
		return nil, err
	}
	latest := r.latest()
	state, err := b.judge(ctx, latest)
	if err != nil {
		return nil, err
	}
	if _, err := b.open(latest); errors.Is(err, errNoTeamKey) {
		return nil, err
	}
	inForce := state == Good && b.held(latest) == nil
	if inForce && b.takesBack(latest) != 0 {
		return nil, fault.New(fault.Refused, "already_back", "%s is already back at %s", r.Name, latest.Version).
			WithHint("to see the machines: fleet release ls %s\nfor any other version, publish it again with fleet run --release", r.Name)
	}
	v, err := b.goodBefore(ctx, r, func(v *Version) bool {
		takenBack := slices.ContainsFunc(r.versions, func(later *Version) bool { return b.takesBack(later) == v.Number })
		return v == latest || takenBack || inForce && v.Version == latest.Version
	})
	if err != nil {
		return nil, err
	}
	if v == nil {
		return nil, fault.New(fault.NotFound, wire.CodeNotFound, "%s has no good version before %s", r.Name, latest.Version).
			WithHint("publish a new version, or forget the release: fleet release rm %s", r.Name)
	}
	if err := b.held(v); err != nil {
		return nil, fault.Of(err).WithHint("publish a new version, or as an administrator run: fleet release keep %s", r.Name)
	}
	if b.checkKnown(r, v) != nil {
		b.call.Notef("fleet: skipping the versions of %s whose keys this computer does not know", r.Name)
	}
	return v, nil
}

// takesBack returns v.TakesBack if a full member has signed it. A job must not be able to block the way back.
func (b *Book) takesBack(v *Version) int64 {
	if b.trustOf(v.signer, v.Release) <= limited {
		return 0
	}
	return v.TakesBack
}

// Selection returns the machines that a result of Previous is for.
func (v *Version) Selection() Selection { return v.opened.Machines }

// Back publishes a result of Previous under a new number.
func (b *Book) Back(ctx context.Context, previous *Version) (Sent, error) {
	if err := b.requireFull("fleet release back"); err != nil {
		return Sent{}, err
	}
	work := *previous.opened
	machines, err := b.selected(work.Machines)
	if err != nil {
		return Sent{}, err
	}
	v, err := b.newVersion(ctx, previous.release, previous.Version, &work)
	if err != nil {
		return Sent{}, err
	}
	v.Files, v.setID = previous.Files, previous.setID
	latest := previous.release.latest()
	v.TakesBack = max(b.takesBack(latest), b.takesBack(previous))
	if latest.judged.state == Good {
		v.TakesBack = latest.Number
	}
	d, err := b.deliver(ctx, v, slices.DeleteFunc(machines, (*machine).neverJoins), false)
	if err != nil {
		return Sent{}, err
	}
	d.reopen(b.now())
	return b.publish(ctx, d)
}

// FindToRemove is like Find, but also returns a release whose removal is not complete.
func (b *Book) FindToRemove(name string) (*Release, error) {
	r, err := b.Find(name)
	if err == nil || fault.Of(err).Exit != fault.NotFound {
		return r, err
	}
	r = b.release(name)
	if removal := r.latest(); removal != nil && (len(r.versions) > 1 || len(b.holders(removal)) > 0) {
		return r, nil
	}
	return nil, err
}

// Remove forgets a release, and tells the machines that have it or wait for it.
func (b *Book) Remove(ctx context.Context, r *Release) (Sent, error) {
	if err := b.requireFull("fleet release rm"); err != nil {
		return Sent{}, err
	}
	work := &body{Work: batch.Work{Argv: []wire.Exact{"true"}, InTurn: true, Life: wire.MaxOrderLife}}
	v, err := b.newVersion(ctx, r, "", work)
	if err != nil {
		return Sent{}, err
	}
	d, err := b.deliver(ctx, v, b.holders(v), false)
	if err != nil {
		return Sent{}, err
	}
	sent, err := b.publish(ctx, d)
	if err != nil {
		return sent, err
	}
	return sent, b.remove(ctx, r, b.unneeded(r, []*Version{v}))
}

// holders returns the machines that have a removed release or an order for it, and no order that removes it.
func (b *Book) holders(removal *Version) []*machine {
	waits := func(o wire.OrderRecord) bool {
		return o.Release != nil && o.Release.Name == removal.Release && !wire.OrderEnded(o.State)
	}
	return slices.DeleteFunc(slices.Clone(b.machines), func(m *machine) bool {
		concerned := m.has(removal.Release).Version != "" || slices.ContainsFunc(m.report.Orders, waits)
		return !concerned || m.neverJoins() || standing.IsOpen(m.orderFor(removal))
	})
}

// Holds returns the reasons for which the versions of a release are held. It fails if Keep cannot lift them.
func (b *Book) Holds(ctx context.Context, r *Release) (reasons []string, err error) {
	if err := r.checkComplete(); err != nil {
		return nil, err
	}
	own, err := b.ownKey()
	if err != nil {
		return nil, err
	}
	if !own.Admin {
		return nil, fault.New(fault.Refused, wire.CodeForbidden, "only an administrator of the team keeps a release")
	}
	kept, err := b.needed(ctx, r)
	if err != nil {
		return nil, err
	}
	for _, v := range kept {
		if _, err := b.judge(ctx, v); err != nil {
			return nil, err
		}
		if _, err := b.open(v); err != nil {
			return nil, err
		}
		if err := b.held(v); err != nil {
			reason := fmt.Sprintf("%s; it was signed at %s, and runs %s on %s", fault.Of(err).Msg, v.Mark().Time().Format(time.DateTime),
				describeWork(v.opened.Work), v.opened.Machines)
			reasons = append(reasons, reason)
		}
	}
	return slices.Compact(reasons), nil
}

func describeWork(w batch.Work) string {
	if len(w.Script) > 0 {
		return fmt.Sprintf("the script %s (SHA-256 %.16s…)", printable.Line(string(w.Argv[0])), wire.ScriptDigest(w.Script))
	}
	words := make([]string, len(w.Argv))
	for i, word := range w.Argv {
		words[i] = string(word)
	}
	return printable.Line(command.Quote(words...))
}

// Keep signs the documents that hold a release anew, and removes the former signatures. Holds must have succeeded.
func (b *Book) Keep(ctx context.Context, r *Release) error {
	kept, err := b.needed(ctx, r)
	if err != nil {
		return err
	}
	for _, o := range slices.Clone(r.shelved) {
		i := slices.IndexFunc(kept, func(v *Version) bool { return v.uses(o) })
		if i < 0 || !b.needsKeeping(o, kept[i]) {
			continue
		}
		file, err := b.shelf.Get(ctx, o.name)
		if err != nil {
			return operator.DepotFault(err)
		}
		signed, err := openDocument[header](b.team.Chain.Identity, o, file)
		if err != nil || signed.signer != b.signerOf(o) || o.kind == kindVersion && !kept[i].isText(file) {
			continue // nothing relies on it
		}
		if err := b.writeText(ctx, r, signed.doc, teamlist.File(file).Text(), "a part of "+kept[i].Mark().String()); err != nil {
			return err
		}
		if err := b.remove(ctx, r, []object{o}); err != nil {
			return err
		}
	}
	return nil
}

// isText reports whether a file is the document that the person was shown.
func (v *Version) isText(file teamlist.File) bool {
	var doc versionDoc
	return json.Unmarshal(file.Text(), &doc) == nil && reflect.DeepEqual(doc, v.versionDoc)
}

func (b *Book) needsKeeping(o object, v *Version) bool {
	signer := b.signerOf(o)
	switch {
	case signer == "":
		return false
	case o.kind == kindEntries, o.kind == kindCopies:
		return !b.mayAddEntries(signer, o.release)
	case o.kind == kindVerdict: // that of a job counts only for its own version
		return b.trustOf(signer, o.release) < limited || signer == v.signer && b.checkSigner(v) != nil
	}
	return o.kind == kindVersion && b.checkSigner(v) != nil
}

// Retry is fleet order retry for a batch of a release.
func (b *Book) Retry(ctx context.Context, named *batch.Named, opts RetryOptions) (Sent, error) {
	live := named.Batch()
	mark := *live.About.Release
	if mark.Removes() {
		return Sent{}, fault.Usagef("the batch removes the release %s", mark.Name).WithHint("to repeat that: fleet release sync --failed")
	}
	r, err := b.Find(mark.Name)
	if err == nil {
		err = r.checkComplete()
	}
	if err != nil {
		return Sent{}, err
	}
	s, err := b.survey(ctx, r)
	if err != nil {
		return Sent{}, err
	}
	v := r.version(mark.Number)
	if v == nil || v != s.latest && v != s.good || !strings.HasPrefix(live.ID, v.batchID()) {
		return Sent{}, fault.New(fault.Refused, wire.OrderReplaced, "%s has replaced the version of this batch", s.latest.Mark()).WithHint("fleet release sync --failed %s", r.Name)
	}
	if err := cmp.Or(b.checkKnown(r, v), b.held(v)); err != nil {
		return Sent{}, err
	}
	machines, err := b.selected(v.opened.Machines)
	if err != nil {
		return Sent{}, err
	}
	again := map[string]bool{}
	for _, o := range named.Orders() {
		again[o.Machine] = named.Repeats(o)
	}
	machines = slices.DeleteFunc(machines, func(m *machine) bool {
		repeat, inBatch := again[m.ID]
		return !repeat && (inBatch || !opts.New) || m.has(r.Name).Number >= v.Number || standing.IsOpen(m.orderFor(v)) || m.neverJoins()
	})
	if len(machines) == 0 {
		return Sent{Version: mark, Batch: live.ID}, nil
	}
	d, err := b.deliver(ctx, v, machines, opts.WithEach)
	if err != nil {
		return Sent{}, err
	}
	d.reopen(b.now())
	d.job().ExpiryChosen = opts.Window.ExpiresSet
	if err := cmp.Or(opts.Window.Apply(&d.job().Work, b.now()), b.continueIn(ctx, d, live)); err != nil {
		return Sent{}, err
	}
	return b.send(ctx, d)
}

// RetryOptions holds the flags of fleet order retry.
type RetryOptions struct {
	New, WithEach bool
	Window        *batch.Window
}
