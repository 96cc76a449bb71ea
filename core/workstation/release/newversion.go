package release

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/planner"
	"fleet.example/fleet/core/workstation/release/storage"
)

// newRevision returns the release's next revision, with this version name and body, for the caller's key to sign. It
// stores nothing.
func (s *sender) newRevision(ctx context.Context, r *history.Release, name string, work *history.Body) (*history.Revision, error) {
	own, err := s.shelf.SigningKey(r)
	if err != nil {
		return nil, err
	}

	if err := s.shelf.CheckMemberListCurrent(ctx); err != nil {
		return nil, err
	}

	v, err := r.NewRevision(name, own.Fingerprint, work, time.Now())
	if err != nil {
		return nil, err
	}

	v.Team = s.shelf.Team.Chain.IdentityDigest
	if v.UsesRings {
		v.ScopeDigest = s.shelf.ScopeDigest(r, work.Machines)
	}

	v.BatchSubmitter, err = s.client.CallerName(ctx)
	return v, err
}

// planRevision returns the plan that stores a new revision and submits its batch.
func (s *sender) planRevision(ctx context.Context, r *history.Release, d *planner.Delivery) (*Plan, error) {
	ready, err := s.prepare(ctx, r, d)
	if err != nil {
		return nil, err
	}

	if err := d.RecordFrozenInRevision(r, ready.droppedFrozenMachines); err != nil {
		return nil, err
	}

	plan := &Plan{Version: d.Version.Mark(), Selection: d.OrderBody.Machines}
	plan.addBatchToPreview(r, ready)
	plan.AddEntryChangeWarnings(r, s.entrySetReader(ctx, r), d)
	plan.apply = func(ctx context.Context) (SentBatch, error) { return s.publish(ctx, r, ready) }
	return plan, nil
}

// publish uploads a new revision's files, stores its document, and submits its batch, in that order. If the revision
// needs a batch and no machine can get an order, it stores nothing.
func (s *sender) publish(ctx context.Context, r *history.Release, ready *preparedDelivery) (SentBatch, error) {
	v := ready.Version
	orders := 0
	for _, po := range ready.batchPlan.Pending {
		if po.Err == nil {
			orders++
		}
	}

	if orders == 0 && v.NeedsProvingBatch() {
		s.client.Progress.Notef("fleet: %s was not published because no machine can receive it", v.Mark())
		return s.submit(ctx, ready)
	}

	v.CanaryCount = min(v.OpenedBody.Pacing.Canary, orders)
	if err := s.uploadPartsAndSealBody(ctx, r, v, ready); err != nil {
		s.deleteUploadIfConflict(ctx, r, v, err)
		return SentBatch{}, fmt.Errorf("%w; nothing was published", err)
	}

	if err := s.retryAfterFreeingSpace(ctx, r, v, func() error { return s.storeDocument(ctx, r, v) }); err != nil {
		// The depot may have stored it despite the error.
		s.deleteUploadIfConflict(ctx, r, v, err)
		return SentBatch{}, fmt.Errorf("%w; no orders were submitted, so repeat the command", err)
	}

	sent, err := s.submit(ctx, ready)
	switch {
	case err == nil, v.IsRemoval():
	case v.IsRollback(): // once it has succeeded on a machine, the same command goes back further
		s.client.Progress.Notef("fleet: the depot has %s, but its orders may be missing; to see what is left to do, run: fleet overview", v.Mark())
	default:
		s.client.Progress.Notef("fleet: the depot has %s, but its orders may be missing; to submit them, repeat the command", v.Mark())
	}

	return sent, err
}

// uploadPartsAndSealBody uploads a new revision's files, per-machine files and patches, and then fills in the digests and the
// encrypted body of its document. "ready" is nil for a revision that only replaces per-machine files.
func (s *sender) uploadPartsAndSealBody(ctx context.Context, r *history.Release, v *history.Revision, ready *preparedDelivery) (err error) {
	if v.FilesRevision == v.Number {
		upload := func() error { return s.storeFiles(ctx, r, v, &ready.request.Jobs[0]) }
		if err := s.retryAfterFreeingSpace(ctx, r, v, upload); err != nil {
			return localstate.WrapDepotError(err)
		}
	}

	if err := s.uploadNewEntries(ctx, r); err != nil {
		return err
	}
	if v.FilesRevision == v.Number || v.PromotesNumber != 0 {
		s.makeAndAttachPatches(ctx, r, ready)
	}

	restoresFiles := v.MarkedAsRollback && v.FilesRevision != 0
	if v.FilesRevision == v.Number || restoresFiles {
		if v.OwnFilesSealedForJobs, err = s.shelf.SealFilesForJobs(r, v); err != nil {
			return err
		}
	}

	v.EntryPartsCount = len(r.ObjectsOf(history.KindEntries, v.Number))
	work := *v.OpenedBody
	if v.PromotesNumber != 0 {
		work = work.PromotionFields()
	}

	if v.ContentDigest, err = work.Digest(v); err != nil {
		return err
	}

	if !work.Work.Window.IsZero() {
		if v.DigestWithoutWindow, err = work.WithoutWindow().Digest(v); err != nil {
			return err
		}
	}

	v.SealedBody, err = storage.SealForTeam(s.shelf, work)
	return err
}

func (s *sender) storeFiles(ctx context.Context, r *history.Release, v *history.Revision, job *batch.Job) error {
	reservation, err := s.shelf.Reserve(ctx)
	if err != nil {
		return err
	}

	work := v.OpenedBody
	archive, done := batch.StreamArchive(job.Files)
	work.Files, err = depot.UploadArchive(ctx, s.shelf.CachingShelf(), reservation, history.FilesObjectPrefix(v.Release, v.Number), archive)

	done()
	if err != nil {
		left := s.deleteFailedUpload(ctx, r, work.Files)
		if left != nil && depot.IsFull(err) { // do not retry: the leftover pieces have the same names, but another encryption key
			return fault.New(fault.Refused, "depot_refused", "cannot upload the files: %v; %v", err, left)
		}
		return errors.Join(fmt.Errorf("cannot upload the files: %w", err), left)
	}

	work.Work.FilesSHA256, job.Work.FilesSHA256 = work.Files.ArchiveSHA256, work.Files.ArchiveSHA256
	return nil
}

// storeDocument writes the document of a version that uploadPartsAndSealBody has completed.
func (s *sender) storeDocument(ctx context.Context, r *history.Release, v *history.Revision) error {
	what := v.Mark().String()
	if v.IsRemoval() {
		what = "the removal of " + v.Release
	}
	if err := storage.SignAndStoreDocument(ctx, s.shelf, r, v.VersionDoc, what); err != nil {
		return err
	}
	r.Revisions = slices.Insert(r.Revisions, 0, v)
	storage.SaveSeenRevisions(s.client, r)
	return nil
}

// deleteFailedUpload deletes the pieces that a failed upload left in the depot.
func (s *sender) deleteFailedUpload(ctx context.Context, r *history.Release, files *depot.ShelfArchive) error {
	var pieces []history.Object
	for number := range len(files.ObjectMACs) {
		pieces = append(pieces, history.Object{Name: files.Prefix + strconv.Itoa(number)})
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), depot.ReserveTimeout)
	defer cancel()
	if s.shelf.Remove(ctx, r, pieces) != nil {
		return errors.New("some of them will remain in the depot for a day")
	}
	return nil
}

// deleteUploadIfConflict deletes the files of a revision that the depot refused because the team changed during the upload. The
// next attempt uploads them again anyway. If deleting fails, they stay until a later command prunes them.
func (s *sender) deleteUploadIfConflict(ctx context.Context, r *history.Release, v *history.Revision, cause error) {
	if !depot.HasStatus(cause, http.StatusConflict) {
		return
	}

	parts, err := s.shelf.List(ctx)
	parts = slices.DeleteFunc(parts, func(o history.Object) bool {
		return o.Release != r.Name || o.RevisionNumber != v.Number || o.Kind == history.KindIndex
	})
	isStored := slices.ContainsFunc(parts, func(o history.Object) bool {
		return o.Kind == history.KindVersion
	}) // the first request succeeded, and its retry was refused
	if err == nil && !isStored {
		err = s.shelf.Remove(ctx, r, parts)
	}
	if err != nil {
		s.client.Progress.Verbosef("cannot remove the upload of %s: %v", v.Mark(), err)
	}
}
