package release

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/operator"
)

// newVersion returns a version that the depot does not have yet.
func (s *sender) newVersion(ctx context.Context, r *Release, name string, work *body) (*Revision, error) {
	own, err := s.shelf.ownKey(r)
	if err != nil {
		return nil, err
	}
	if err := s.shelf.checkMaySeal(ctx); err != nil {
		return nil, err
	}
	v := &Revision{signer: own.Fingerprint, body: work}
	v.header = s.shelf.header(kindVersion, r.Name, r.nextNumber(time.Now()))
	v.Version, v.First = name, v.Number
	if r.exists() {
		v.First = r.first()
	}
	if good := r.lastGood(); good != nil {
		v.LastGood = good.Number
	}
	for _, earlier := range r.revisions[:min(len(r.revisions), keptRevisions)] {
		if earlier.state == Failed || earlier.state == Cancelled {
			v.Ended = append(v.Ended, earlier.Number)
		}
	}
	if r.rings {
		v.Rings = true
		v.Previous = r.head()
		v.Scope = s.shelf.scopeOf(r, work.Machines)
	}
	if v.selects, err = work.Machines.matcher(); err != nil {
		return nil, err
	}
	v.MaxFailed = work.Pacing.MaxFailed
	work.Work.Release = new(v.Mark())
	v.Submitter, err = s.client.Person(ctx)
	return v, err
}

// scopeOf returns versionDoc.Scope.
func (s *shelf) scopeOf(r *Release, machines Selection) []byte {
	text, _ := json.Marshal(machines) // cannot fail
	return orderspec.SlowDigest(fmt.Appendf(nil, "fleet ring %s %s", s.team.Chain.Identity, r.Name), text)
}

// planRevision returns the plan that stores a new revision and submits its batch.
func (s *sender) planRevision(ctx context.Context, r *Release, d *delivery) (*Plan, error) {
	ready, err := s.prepare(ctx, r, d)
	if err != nil {
		return nil, err
	}
	if len(ready.machines) == 0 && len(ready.frozen) > 0 && d.version.hasBatch() {
		return nil, errAllFrozen(d.version, ready.frozen)
	}
	if ready.changesVersion() {
		d.version.Replaces = r.replacedOn(ready.machines)
	}
	plan := &Plan{Version: d.version.Mark(), For: d.body.Machines}
	plan.addBatch(ready)
	plan.apply = func(ctx context.Context) (Sent, error) { return s.publish(ctx, r, ready) }
	return plan, nil
}

// publish stores nothing if no machine can get an order.
func (s *sender) publish(ctx context.Context, r *Release, ready *prepared) (Sent, error) {
	v := ready.version
	orders := 0
	for _, a := range ready.orders.Addressees {
		if a.Err == nil {
			orders++
		}
	}
	if orders == 0 && v.hasBatch() {
		s.client.Progress.Notef("fleet: %s is not published, because no machine can get it", v.Mark())
		return s.submit(ctx, ready)
	}
	v.Canary = min(v.body.Pacing.Canary, orders)
	if err := s.storeParts(ctx, r, v, ready); err != nil {
		s.dropRefused(ctx, r, v, err)
		return Sent{}, fmt.Errorf("%w; nothing was published", err)
	}
	if err := s.withSpace(ctx, r, v, func() error { return s.storeDocument(ctx, r, v) }); err != nil { // the depot may have stored it all the same
		s.dropRefused(ctx, r, v, err)
		return Sent{}, fmt.Errorf("%w; no machine has an order, so repeat the command", err)
	}
	sent, err := s.submit(ctx, ready)
	if err != nil && !v.removes() {
		s.client.Progress.Notef("fleet: the depot has %s, but its orders may be missing; to submit them, repeat the command", v.Mark())
	}
	return sent, err
}

// storeParts uploads the files, entries and patch of a new revision, and completes its document. "ready" is nil for a
// revision that only replaces entries.
func (s *sender) storeParts(ctx context.Context, r *Release, v *Revision, ready *prepared) (err error) {
	if v.Files == v.Number {
		upload := func() error { return s.storeFiles(ctx, r, v, &ready.request.Jobs[0]) }
		if err := s.withSpace(ctx, r, v, upload); err != nil {
			return operator.DepotFault(err)
		}
	}
	if err := s.storeEntries(ctx, r); err != nil {
		return err
	}
	if v.Files == v.Number || v.Promotes != 0 {
		s.addPatch(ctx, r, ready.delivery)
	}
	v.EntryParts = len(r.objectsOf(kindEntries, v.Number))
	work := *v.body
	if v.Promotes != 0 {
		work = work.ofPromotion()
	}
	if v.Digest, err = work.digest(v); err != nil {
		return err
	}
	if !work.Work.Window.IsZero() {
		if v.DigestWithoutWindow, err = work.withoutWindow().digest(v); err != nil {
			return err
		}
	}
	v.Body, err = seal(s.shelf, work)
	return err
}

func (s *sender) storeFiles(ctx context.Context, r *Release, v *Revision, job *batch.Job) error {
	room, err := s.shelf.room(ctx)
	if err != nil {
		return err
	}
	work := v.body
	archive, done := batch.Archive(job.Files)
	work.Files, err = depot.KeepFiles(ctx, s.shelf.store, room, filesPrefix(v.Release, v.Number), archive)
	done()
	if err != nil {
		left := s.dropFiles(ctx, r, work.Files)
		if left != nil && depot.IsFull(err) { // no retry, because the shelf would keep the pieces with the old key
			return fault.New(fault.Refused, "depot_refused", "cannot upload the files: %v; %v", err, left)
		}
		return errors.Join(fmt.Errorf("cannot upload the files: %w", err), left)
	}
	work.Work.FilesSHA256, job.Work.FilesSHA256 = work.Files.SHA256, work.Files.SHA256
	if r.trustOf(v.signer) != full {
		v.OwnFiles, err = s.shelf.sealOwnFiles(work.Files)
	}
	return err
}

// storeDocument writes the document of a version that storeParts has completed.
func (s *sender) storeDocument(ctx context.Context, r *Release, v *Revision) error {
	what := v.Mark().String()
	if v.removes() {
		what = "the removal of " + v.Release
	}
	if err := writeDocument(ctx, s.shelf, r, v.versionDoc, what); err != nil {
		return err
	}
	r.revisions = slices.Insert(r.revisions, 0, v)
	rememberNumbers(s.client, r)
	return nil
}

// dropFiles frees the part of an upload that has arrived.
func (s *sender) dropFiles(ctx context.Context, r *Release, files *depot.KeptFiles) error {
	var pieces []object
	for number := range len(files.MACs) {
		pieces = append(pieces, object{name: files.Prefix + strconv.Itoa(number)})
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), depot.ReserveWithin)
	defer cancel()
	if s.shelf.remove(ctx, r, pieces) != nil {
		return errors.New("a part of them stays in the depot for a day")
	}
	return nil
}

// dropRefused frees the files and entries of a revision that the depot has refused because the team has changed. The next
// attempt uploads its own. After a failure here, they stay until a command tidies up.
func (s *sender) dropRefused(ctx context.Context, r *Release, v *Revision, cause error) {
	if !depot.HasStatus(cause, http.StatusConflict) {
		return
	}
	parts, err := s.shelf.list(ctx)
	parts = slices.DeleteFunc(parts, func(o object) bool { return o.release != r.Name || o.number != v.Number || o.kind == kindIndex })
	isStored := slices.ContainsFunc(parts, func(o object) bool { return o.kind == kindVersion }) // the first request succeeded, and its retry was refused
	if err == nil && !isStored {
		err = s.shelf.remove(ctx, r, parts)
	}
	if err != nil {
		s.client.Progress.Verbosef("cannot remove the upload of %s: %v", v.Mark(), err)
	}
}
