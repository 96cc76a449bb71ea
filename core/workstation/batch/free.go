package batch

import (
	"context"
	"slices"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/workstation/operator"
)

// Neither the plane nor the depot knows which files belong to a batch, so the computer that has uploaded them frees them.
// It does so only if no order can need them:
//
//   - A submission holds Plane.UseUploads from before it chooses an upload until the plane has answered.
//   - An upload that is not complete is in no order.
//   - A complete one is freed only if the plane shows the whole batch, and all of its orders have ended.
//
// After any doubt or failure, the files stay until they expire.

// freeWithin limits the time that a command spends on freeing files.
const freeWithin = 10 * time.Second

// FreeFiles frees the files of the batches that have succeeded or were cancelled. "only" names one batch, or is empty.
func (f *Finder) FreeFiles(ctx context.Context, d *operator.Depot, only string) error {
	_, err := f.free(ctx, d, func(u *operator.Upload) bool { return only == "" || u.Batch == only }, needsNoRetry)
	return err
}

func needsNoRetry(b wire.Batch) bool {
	return b.State == wire.BatchCancelled || b.State == wire.BatchDone && b.Counts.Succeeded+b.Counts.States[wire.OrderCancelled] == b.Counts.All
}

// TryToFree is FreeFiles with the chosen depot, for a command that has another purpose.
func (f *Finder) TryToFree(ctx context.Context, c *command.Call, only string) {
	place, err := operator.DepotPlace(c)
	if err != nil || place == nil || place.Bucket != "" {
		return
	}
	d, err := operator.DepotAt(c, *place)
	if err == nil {
		defer d.Close()
		err = f.FreeFiles(ctx, d, only)
	}
	if err != nil {
		operator.Verbosef(c, "cannot free files in the depot: %v", err)
	}
}

// FreeCancelled frees the files of a batch that the person has cancelled, if all of its orders have ended. That includes
// a batch that has failed.
func (o *Client) FreeCancelled(ctx context.Context, found *Found) {
	if found.Batch == nil {
		if len(found.Orders) > 0 && found.Orders[0].Batch != "" {
			o.TryToFree(ctx, o.Call, found.Orders[0].Batch)
		}
		return
	}
	named := func(u *operator.Upload) bool {
		return u.Batch == found.Batch.ID && u.Submitter == found.Batch.Submitter
	}
	freed, err := o.free(ctx, o.submitter.Depot, named, func(wire.Batch) bool { return true })
	switch {
	case o.Call.WantsJSON():
	case err != nil:
		o.Call.Notef("fleet: the files of the batch stay in the depot for now: %s", err)
	case freed > 0:
		o.Call.Notef("fleet: freed the files of the batch in the depot")
	}
}

// free frees the selected uploads whose batches have ended and are "finished". It returns their number. d may be nil.
func (f *Finder) free(ctx context.Context, d *operator.Depot, selected func(*operator.Upload) bool, finished func(wire.Batch) bool) (freed int, err error) {
	builtIn, isBuiltIn := d.BuiltIn()
	if !isBuiltIn || !slices.ContainsFunc(f.Plane.Uploads(d), selected) {
		return 0, nil
	}
	unlock, err := f.Plane.OwnUploads()
	if err != nil {
		return 0, err
	}
	defer unlock()
	ctx, cancel := context.WithTimeout(ctx, freeWithin)
	defer cancel()
	for _, u := range f.Plane.Uploads(d) {
		if !selected(u) {
			continue
		}
		if u.Files != nil {
			b, err := f.Client.Batch(ctx, u.Submitter, u.Batch)
			if err != nil || b.EndedAt == nil || b.Counts.All < u.Machines || !finished(b) {
				continue
			}
		}
		if failure := freeUpload(ctx, f.Plane, builtIn, u); failure != nil {
			err = failure
		} else {
			freed++
		}
	}
	return freed, err
}

func freeUpload(ctx context.Context, p *operator.Plane, d depot.BuiltIn, u *operator.Upload) error {
	if u.Files != nil { // if the answer is lost, no later order may rely on the files
		u.Files = nil
		if err := p.KeepUpload(u); err != nil {
			return err
		}
	}
	if err := d.Free(ctx, depot.Receipt{Slot: u.Slot, Token: secret.Of(u.Token)}); err != nil {
		return err
	}
	return p.DropUpload(u)
}
