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
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/storage"
)

// DescribeHeldOrUndecided describes each held or undecided version. It returns an error if the caller cannot keep all of them.
func (s *Snapshot) DescribeHeldOrUndecided(r *history.Release) (reasons []string, err error) {
	if err := cmp.Or(r.CheckNoBlockingGap(), s.shelf.RequireFullKey(r, "fleet release keep")); err != nil {
		return nil, err
	}

	for _, v := range r.HeldOrUndecided() {
		held := r.CheckNotHeld(v) != nil
		switch {
		case v.UnreadableErr != nil:
			return nil, v.UnreadableErr
		case !held && !v.CanBeDeclaredGood():
			return nil, history.UndecidedError(v)
		case held:
			if err := s.requireAdmin(r); err != nil {
				return nil, err
			}
		}

		does := "runs " + describeWork(v.OpenedBody.Work) + " on"
		if v.OnlyNewEntries {
			does = "replaces the per-machine files for"
		}

		signed := time.UnixMilli(v.Number).Format(time.DateTime)
		reasons = append(reasons, fmt.Sprintf("%s; it was signed at %s, and %s %s", fault.Of(r.CheckNotHeldOrUndecided(v)).Msg, signed, does, v.Selection()))
	}

	return reasons, nil
}

func (s *Snapshot) requireAdmin(r *history.Release) error {
	own, err := s.shelf.SigningKey(r)
	if err == nil && !own.Admin {
		return fault.New(fault.Refused, wire.CodeForbidden, "only a team administrator can keep a release that is on hold")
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
	return printable.ShellCommand(words...)
}

// AcceptHeldOrUndecided accepts the versions that DescribeHeldOrUndecided has described. It then restores their health
// checks and waiting orders.
func (s *Snapshot) AcceptHeldOrUndecided(ctx context.Context, r *history.Release) ([]SyncResult, error) {
	revisions := r.HeldOrUndecided()
	for _, v := range r.UndecidedToDeclareGood() {
		if err := s.shelf.SignAndStoreVerdict(ctx, r, v, history.VerdictDoc{State: history.Good, DecidedGoodByMember: true}); err != nil {
			return nil, err
		}
	}
	return s.adoptRevisionsAndSync(ctx, r, revisions, nil)
}

// adoptRevisionsAndSync signs these revisions again with the caller's key, wherever they depend on a key that has left the
// team or is in "leaving". That can affect a revision's verdict, its per-machine files and its own document. adopt then
// syncs the release, to restart the health checks and replace the waiting orders.
func (s *Snapshot) adoptRevisionsAndSync(ctx context.Context, r *history.Release, revisions []*history.Revision, leaving []string) ([]SyncResult, error) {
	kept := map[int64]bool{}
	for _, v := range revisions {
		changesAuthor := v.AuthorRightsErr != nil || v.IsSignedOrAuthoredBy(leaving)
		if err := s.signVerdictAgain(ctx, r, v, changesAuthor, leaving); err != nil {
			return nil, err
		}

		if err := s.signEntriesAgain(ctx, r, v, leaving); err != nil {
			return nil, err
		}
		if !changesAuthor {
			continue
		}
		if err := s.signDocumentAsAuthor(ctx, r, v); err != nil {
			return nil, err
		}

		kept[v.Mark().Number] = true
	}

	fresh, err := Open(ctx, s.client, r.Name)
	if err != nil {
		return nil, err
	}

	return fresh.Sync(ctx, SyncOptions{AdoptedVersions: kept})
}

func (s *Snapshot) signVerdictAgain(ctx context.Context, r *history.Release, v *history.Revision, changesAuthor bool, leaving []string) error {
	if doc, needed := r.VerdictToSignAgain(v, changesAuthor, leaving); needed {
		return s.shelf.SignAndStoreVerdict(ctx, r, v, doc)
	}
	return nil
}

// signDocumentAsAuthor signs a revision again with the caller as its author, and removes the documents with the former
// signatures.
func (s *Snapshot) signDocumentAsAuthor(ctx context.Context, r *history.Release, v *history.Revision) error {
	former := r.ObjectsOf(history.KindVersion, v.Number)
	doc := r.DocumentForNewAuthor(v)
	if err := storage.SignAndStoreDocument(ctx, s.shelf, r, doc, v.Mark().String()); err != nil {
		return err
	}
	written := r.AuthorizedObjects[len(r.AuthorizedObjects)-1] // an interrupted command can have written it before
	return s.shelf.Remove(ctx, r, slices.DeleteFunc(former, func(o history.Object) bool { return o == written }))
}

func (s *Snapshot) signEntriesAgain(ctx context.Context, r *history.Release, v *history.Revision, leaving []string) error {
	for _, o := range r.EntryObjectsToSignAgain(v, leaving) {
		signer := r.Rights.ClaimedSignerOf(o)
		file, err := s.shelf.Store.Get(ctx, o.Name)
		if err != nil {
			return localstate.WrapDepotError(err)
		}

		signed, err := storage.VerifyAndParseDocument[history.Header](s.shelf.Team.Chain.IdentityDigest, o, file)
		hasCounted := err == nil && signed.Signer == signer && r.OnceTrustedEntriesFrom(v.EntrySetID, signer)
		if hasCounted {
			if err := s.shelf.SignAndStoreEncoded(ctx, r, signed.Doc, teamlist.SignedFile(file).SignedText(), "a part of "+v.Mark().String()); err != nil {
				return err
			}
		}

		if err := s.shelf.Remove(ctx, r, []history.Object{o}); err != nil {
			return err
		}
	}

	return nil
}

// StoreCancelVerdict stores a "cancelled" verdict for the version or promotion that this batch publishes, and reports whether
// that version is now cancelled. "cancelled" says whether this command just cancelled the batch. If it did not,
// StoreCancelVerdict acts only on an undecided version.
func (s *Snapshot) StoreCancelVerdict(ctx context.Context, live *wire.Batch, cancelled bool) (bool, error) {
	r := s.Release(live.About.Release.Name)
	v := history.Find(r.VersionsAndPromotions(), func(v *history.Revision) bool { return v.BatchID() == live.ID && v.BatchSubmitter == live.Submitter })
	switch {
	case v == nil, v.State == history.Failed:
		return false, nil
	case v.State == history.Cancelled:
		return true, nil
	case !cancelled && v.State != history.Undecided:
		return false, nil
	}

	if err := s.shelf.RequireFullKey(r, "that"); err != nil {
		return false, err
	}

	s.client.UrgentDepotUse = true
	err := s.shelf.SignAndStoreVerdict(ctx, r, v, history.VerdictDoc{State: history.Cancelled})
	return err == nil, err
}
