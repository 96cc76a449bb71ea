package batch

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/workstation/localstate"
)

// Neither the plane nor the depot knows which files belong to a batch, so the computer that has uploaded them frees them.
// It does so only if no order can need them:
//
//   - A submission holds Store.useUploads from before it chooses an upload until the plane has answered.
//   - An upload that is not complete is in no order.
//   - A complete one is freed only if the plane shows the whole batch, and all of its orders have ended.
//
// A colleague frees them with the receipt in the team's record, on the last of these conditions.
//
// After any doubt or failure, the files stay until they expire.

// freeWithin limits the time that a command spends on freeing files.
const freeWithin = 10 * time.Second

// FreeFiles frees the files of the batches that need no retry. "only" names one batch, or is empty.
func (f *Finder) FreeFiles(ctx context.Context, d *localstate.Depot, only string) error {
	finished := func(ctx context.Context, b wire.Batch) bool { return f.needsNoRetry(b) || f.isReplaced(ctx, b, nil) }
	_, err := f.freeUploads(ctx, d, func(u *Upload) bool { return only == "" || u.Batch == only }, finished)
	return err
}

// FreeTeamFiles is like FreeFiles, for the files that the team's other computers have uploaded.
func (f *Finder) FreeTeamFiles(ctx context.Context, d *localstate.Depot) error {
	shared := f.TeamRecords(d)
	if _, builtIn := d.BuiltIn(); shared == nil || !builtIn {
		return nil
	}
	shared.progress = quietPrinter{f.Progress} // a job can read only its own records
	ids, err := shared.loadUploads(ctx)
	if errors.Is(err, depot.ErrNoShelf) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, id := range shared.withStoredFiles(ctx, ids) {
		batches, failure := f.Client.Batches(ctx, id)
		for _, b := range batches {
			if failure == nil && (f.needsNoRetry(b) || f.isReplaced(ctx, b, shared)) {
				_, failure = f.freeRecorded(ctx, shared, b)
			}
		}
		err = cmp.Or(failure, err)
	}
	return err
}

// quietPrinter turns notes into details.
type quietPrinter struct{ Printer }

func (p quietPrinter) Notef(format string, args ...any) { p.Verbosef(format, args...) }

func (m *TeamRecords) hasFilesOf(ctx context.Context, record *teamRecord) bool {
	return record.Upload != nil && record.Upload.Slot != "" && m.depot.Has(ctx, record.Upload.Files.Index)
}

// withStoredFiles returns the loaded batches whose files are still in the depot. Most records outlast their files by weeks.
func (m *TeamRecords) withStoredFiles(ctx context.Context, batches []string) []string {
	stored := make([]string, len(batches))
	var group errgroup.Group
	group.SetLimit(parallelRequests)
	for i, id := range batches {
		group.Go(func() error {
			if slices.ContainsFunc(m.records[recordDir(m.team, id)], func(record *teamRecord) bool { return m.hasFilesOf(ctx, record) }) {
				stored[i] = id
			}
			return nil
		})
	}
	group.Wait()
	return slices.DeleteFunc(stored, func(id string) bool { return !wire.IsOrderID(id) })
}

// isReplaced reports whether a batch has ended, and a later order has replaced each of its orders that has not succeeded.
// "shared" can be nil.
func (f *Finder) isReplaced(ctx context.Context, b wire.Batch, shared *TeamRecords) bool {
	if b.EndedAt == nil {
		return false
	}
	orders, err := f.Results.Orders(ctx, wire.OrderFilter{Batch: b.ID, Submitter: b.Submitter})
	mayBeRetried := func(o wire.OrderRecord) bool {
		return !o.Succeeded() && o.Code != wire.OrderReplaced && o.Code != wire.OrderMachineDeleted && !shared.hasSuccessor(o)
	}
	return err == nil && len(orders) >= b.Size && !slices.ContainsFunc(orders, mayBeRetried)
}

// hasSuccessor reports whether an order's signer has sent its machine a later batch with the same --replaces. The plane
// marks only waiting orders as replaced, and not those that had failed or expired.
func (m *TeamRecords) hasSuccessor(o wire.OrderRecord) bool {
	own := m.ofOrder(o)
	if own == nil || own.Work.Replaces == "" {
		return false
	}
	for _, records := range m.records {
		for _, other := range records {
			sameSeries := other.key == own.key && other.Work.Replaces == own.Work.Replaces
			if sameSeries && other.Batch != own.Batch && other.At.After(own.At) && other.digests[o.Machine] != "" {
				return true
			}
		}
	}
	return false
}

// freeRecorded frees the files in the records of a batch that has ended, and returns their number.
func (f *Finder) freeRecorded(ctx context.Context, shared *TeamRecords, b wire.Batch) (freed int, err error) {
	builtIn, isBuiltIn := shared.depot.BuiltIn()
	if !isBuiltIn || b.EndedAt == nil || b.Counts.All < b.Size {
		return 0, nil
	}
	if err := shared.loadBatches(ctx, b.ID); err != nil {
		return 0, err
	}
	stored := func(m *teamRecord) bool { return shared.hasFilesOf(ctx, m) }
	if !slices.ContainsFunc(shared.records[recordDir(shared.team, b.ID)], stored) {
		return 0, nil
	}
	orders, err := f.Results.Orders(ctx, wire.OrderFilter{Batch: b.ID, Submitter: b.Submitter})
	if err != nil || len(orders) < b.Size || slices.ContainsFunc(orders, func(o wire.OrderRecord) bool { return o.EndedAt == nil }) {
		return 0, err
	}
	for _, m := range shared.ofAll(orders) {
		if !stored(m) || len(orders) < len(m.Machines) { // the caller may see only a part of the batch
			continue
		}
		if err := builtIn.Free(ctx, depot.Receipt{Slot: m.Upload.Slot, Token: secret.Of(m.Upload.Token)}); err != nil {
			return freed, err
		}
		freed++
	}
	return freed, nil
}

// freeOfColleague frees the files that another computer has uploaded for a batch, if it has ended by now.
func (c *Client) freeOfColleague(ctx context.Context, of *wire.Batch) (freed int, err error) {
	shared := c.TeamRecords(c.Depot)
	if shared == nil {
		return 0, nil
	}
	ctx, cancel := context.WithTimeout(ctx, freeWithin)
	defer cancel()
	b, err := c.Client.Batch(ctx, of.Submitter, of.ID)
	if err == nil {
		freed, err = c.freeRecorded(ctx, shared, b)
	}
	if errors.Is(err, depot.ErrNoShelf) {
		return 0, nil
	}
	return freed, err
}

// needsNoRetry does not count a team's cancelled batch, because a colleague has no other copy of its files.
func (f *Finder) needsNoRetry(b wire.Batch) bool {
	if f.Plane.Team().Mode().HasChain() {
		return b.State == wire.BatchDone && b.Counts.Succeeded == b.Counts.All
	}
	return b.State == wire.BatchCancelled || (b.State == wire.BatchDone && b.Counts.Succeeded+b.Counts.States[wire.OrderCancelled] == b.Counts.All)
}

// TryToFree is FreeFiles with the client's depot, for a command that has another purpose.
func (c *Client) TryToFree(ctx context.Context, only string) {
	if err := c.FreeFiles(ctx, c.Depot, only); err != nil {
		c.Progress.Verbosef("cannot delete files from the depot: %v", err)
	}
}

// FreeCancelled frees the files of a batch that the person has cancelled, if all of its orders have ended. That includes
// a batch that has failed. In a team, the batch must have ended before this command. It returns the number of uploads
// that it has freed for a whole batch.
func (c *Client) FreeCancelled(ctx context.Context, found *Found) (freed int, err error) {
	if found.Batch != nil && found.Batch.EndedAt == nil && c.Plane.Team().Mode().HasChain() {
		return 0, nil
	}
	if found.Batch == nil {
		if len(found.Orders) > 0 && found.Orders[0].Batch != "" {
			c.TryToFree(ctx, found.Orders[0].Batch)
		}
		return 0, nil
	}
	named := func(u *Upload) bool {
		return u.Batch == found.Batch.ID && u.Submitter == found.Batch.Submitter
	}
	freed, err = c.freeUploads(ctx, c.Depot, named, func(context.Context, wire.Batch) bool { return true })
	if freed == 0 && err == nil {
		return c.freeOfColleague(ctx, found.Batch)
	}
	return freed, err
}

// freeUploads frees the selected uploads whose batches have ended and are "finished". It returns their number. d may be nil.
func (f *Finder) freeUploads(ctx context.Context, d *localstate.Depot, selected func(*Upload) bool, finished func(context.Context, wire.Batch) bool) (freed int, err error) {
	builtIn, isBuiltIn := d.BuiltIn()
	if !isBuiltIn || !slices.ContainsFunc(f.Store.Uploads(d), selected) {
		return 0, nil
	}
	unlock, err := f.Store.ownUploads()
	if err != nil {
		return 0, err
	}
	defer unlock()
	ctx, cancel := context.WithTimeout(ctx, freeWithin)
	defer cancel()
	for _, u := range f.Store.Uploads(d) {
		if !selected(u) {
			continue
		}
		if u.Files != nil {
			b, err := f.Client.Batch(ctx, u.Submitter, u.Batch)
			if err != nil || b.EndedAt == nil || b.Counts.All < u.Machines || !finished(ctx, b) {
				continue
			}
		}
		if failure := freeUpload(ctx, f.Store, builtIn, u); failure != nil {
			err = failure
		} else {
			freed++
		}
	}
	return freed, err
}

func freeUpload(ctx context.Context, store *Store, d depot.BuiltIn, u *Upload) error {
	if u.Files != nil { // if the answer is lost, no later order may rely on the files
		u.Files = nil
		if err := store.keepUpload(u); err != nil {
			return err
		}
	}
	if err := d.Free(ctx, depot.Receipt{Slot: u.Slot, Token: secret.Of(u.Token)}); err != nil {
		return err
	}
	return store.dropUpload(u)
}
