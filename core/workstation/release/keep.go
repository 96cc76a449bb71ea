package release

import (
	"context"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/operator"
)

// WhyHeld returns the reasons for which the versions of a release are held. It fails if Keep cannot lift them.
func (b *Book) WhyHeld(r *Release) (reasons []string, err error) {
	if err := r.checkComplete(); err != nil {
		return nil, err
	}
	own, err := b.shelf.ownKey(r)
	if err != nil {
		return nil, err
	}
	if !own.Admin {
		return nil, fault.New(fault.Refused, wire.CodeForbidden, "only an administrator of the team keeps a release")
	}
	for _, v := range r.needed() {
		if v.unreadable != nil {
			return nil, v.unreadable
		}
		if err := r.checkNotHeld(v); err != nil {
			reason := fmt.Sprintf("%s; it was signed at %s, and runs %s on %s", fault.Of(err).Msg, v.Mark().Time().Format(time.DateTime),
				describeWork(v.body.Work), v.body.Machines)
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
	return printable.Line(printable.Shell(words...))
}

// Keep signs the documents that hold a release anew, and removes the former signatures. WhyHeld must have succeeded.
func (b *Book) Keep(ctx context.Context, r *Release) error {
	kept := r.needed()
	for _, o := range slices.Clone(r.objects) {
		i := slices.IndexFunc(kept, func(v *Version) bool { return v.uses(o) })
		if i < 0 || !r.needsKeeping(o, kept[i]) {
			continue
		}
		file, err := b.shelf.store.Get(ctx, o.name)
		if err != nil {
			return operator.DepotFault(err)
		}
		signed, err := openDocument[header](b.shelf.team.Chain.Identity, o, file)
		if err != nil || signed.signer != r.rights.signerOf(o) || o.kind == kindVersion && !kept[i].isText(file) {
			continue // nothing relies on it
		}
		if err := b.shelf.writeText(ctx, r, signed.doc, teamlist.File(file).Text(), "a part of "+kept[i].Mark().String()); err != nil {
			return err
		}
		if err := b.shelf.remove(ctx, r, []object{o}); err != nil {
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

func (r *Release) needsKeeping(o object, v *Version) bool {
	signer := r.rights.signerOf(o)
	switch {
	case signer == "":
		return false
	case o.kind == kindEntries, o.kind == kindCopies:
		return !r.rights.mayAddEntries(signer, o.release)
	case o.kind == kindVerdict: // that of a job counts only for its own version
		return r.trustOf(signer) < limited || signer == v.signer && v.checkPublisher() != nil
	}
	return o.kind == kindVersion && v.checkPublisher() != nil
}
