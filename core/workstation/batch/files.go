package batch

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/depot/filearchive"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch/orderspec"
)

// shipment is the upload that the orders of one job name.
type shipment struct {
	*Upload
	job   *Job
	fresh bool // no earlier submission has used it
}

// filesFor returns what the orders of a job say about its files, and records their digest. It uploads the files only if
// a machine lacks its order, and the depot does not have them from an earlier submission of the batch.
func (p *Plan) filesFor(ctx context.Context, room depot.Reservation, job *Job, addressees []*Addressee) (*wire.OrderFiles, error) {
	if job.KeptFiles != nil {
		return job.KeptFiles(ctx, room)
	}
	if job.Files.Empty() {
		return nil, errFilesGone(p.request.Batch)
	}
	addressees = slices.DeleteFunc(slices.Clone(addressees), func(a *Addressee) bool { return a.job != job })
	repeated, err := p.allSubmitted(ctx, addressees)
	if err != nil {
		return nil, err
	}
	earlier := p.lastingUploads(ctx, addressees[0].order.ExpiresAt.Time)
	if repeated || len(earlier) > 0 || job.Work.FilesSHA256 != "" {
		digest, err := FilesDigest(job.Files)
		if err != nil {
			return nil, err
		}
		if err := keepDigest(&job.Work, digest); err != nil {
			return nil, err
		}
	}
	if repeated { // the plane compares only wire.OrderDepot.Content, and keeps the orders that it has
		return &wire.OrderFiles{SHA256: job.Work.FilesSHA256}, nil
	}
	for _, u := range earlier {
		if u.Files.SHA256 == job.Work.FilesSHA256 && p.by.Depot.Has(ctx, u.Files.Index) {
			p.shipments = append(p.shipments, shipment{Upload: u, job: job})
			return u.Files, nil
		}
	}
	return p.sendFiles(ctx, room, job)
}

// allSubmitted reports whether the plane has the order of each addressee.
func (p *Plan) allSubmitted(ctx context.Context, addressees []*Addressee) (bool, error) {
	has := map[string]bool{}
	err := p.by.Results.EachOrder(ctx, wire.OrderFilter{ID: addressees[0].order.ID}, func(o wire.OrderRecord, _ int) error {
		has[o.Machine] = true
		return nil
	})
	return !slices.ContainsFunc(addressees, func(a *Addressee) bool { return !has[a.ID] }), err
}

// lastingUploads returns the complete uploads of the batch that can serve an order with this expiry time.
func (p *Plan) lastingUploads(ctx context.Context, expires time.Time) []*Upload {
	list := slices.DeleteFunc(p.by.Store.Uploads(p.by.Depot), func(u *Upload) bool {
		return u.Batch != p.request.Batch || u.Files == nil || expires.After(latestExpiry(u.Until, time.Now()))
	})
	if len(list) == 0 {
		return nil
	}
	who, err := p.by.Client.Whoami(ctx) // a token can act for another person, whose batch has the same ID
	return slices.DeleteFunc(list, func(u *Upload) bool { return err != nil || u.Submitter != cmp.Or(who.Person, who.Name) })
}

// keepDigest records the digest of the files. In a retry, they must have the recorded digest.
func keepDigest(work *orderspec.Work, digest string) error {
	if work.FilesSHA256 != "" && work.FilesSHA256 != digest {
		return fault.Usagef("the batch's files have changed").WithSteps(remedy.Fix("to send different files, submit a new batch"))
	}
	work.FilesSHA256 = digest
	return nil
}

// recordingRoom records an upload before its first byte, so that a later command can free what a crash has left.
type recordingRoom struct {
	depot.Reservation
	store  *Store
	upload *Upload
}

func (r recordingRoom) Grant(slot depot.Slot, streams ...string) (wire.DepotGrant, error) {
	if receipt, given := depot.ReceiptFor(r.Reservation, slot); given {
		r.upload.Slot = receipt.Slot
		r.upload.Token = receipt.Token.Reveal()
		r.store.keepUpload(r.upload) // settleUploads reports a failure
	}
	return r.Reservation.Grant(slot, streams...)
}

func (p *Plan) sendFiles(ctx context.Context, room depot.Reservation, job *Job) (*wire.OrderFiles, error) {
	c := p.by
	u := &Upload{Batch: p.request.Batch, Submitter: c.Plane.Login().Person(), Depot: c.Depot.Name(), Until: room.Until()}
	p.shipments = append(p.shipments, shipment{Upload: u, job: job, fresh: true})
	archive, done := Archive(job.Files)
	defer done()
	// Compression came to agents together with releases.
	tooOld := func(a *Addressee) bool { return a.Lacks(wire.FeatureReleases) }
	compress := p.keepsAbout && !slices.ContainsFunc(p.Addressees, tooOld)
	files, err := depot.SendFiles(ctx, recordingRoom{room, c.Store, u}, c.Depot.Route, archive, compress)
	if err != nil {
		return nil, fmt.Errorf("cannot upload the files: %w", err)
	}
	u.Files = files
	if err := c.Store.keepUpload(u); err != nil && c.Store.dropUpload(u) != nil {
		return nil, err // the first record says that no order needs the files
	}
	return files, keepDigest(&job.Work, files.SHA256)
}

// settleUploads ends a submission, with any result. It records which uploads are in orders, and frees the others.
func (p *Plan) settleUploads(ctx context.Context) {
	c := p.by
	for _, sent := range p.shipments {
		accepted := 0
		unsure := false // the plane may have orders without having said so
		for _, a := range p.Addressees {
			if a.job != sent.job {
				continue
			}
			if a.Order.ID != "" {
				accepted++
				sent.Submitter = a.Order.Submitter
			}
			unsure = unsure || a.lost
		}
		var err error
		if builtIn, isBuiltIn := c.Depot.BuiltIn(); accepted > 0 || unsure {
			sent.Machines = max(sent.Machines, accepted)
			err = c.Store.keepUpload(sent.Upload)
		} else if isBuiltIn && sent.fresh && sent.Slot != "" {
			err = freeUpload(context.WithoutCancel(ctx), c.Store, builtIn, sent.Upload)
		}
		if err != nil {
			c.Progress.Notef("fleet: the uploaded files may stay in the depot until they expire: %s", err)
		}
	}
}

// Archive returns the archive of the files, for an upload. The caller must call done().
func Archive(files LocalFiles) (archive io.Reader, done func()) {
	collectAsUsual := depot.CollectEarly()
	reader, writer := io.Pipe()
	var packing sync.WaitGroup
	packing.Go(func() { writer.CloseWithError(packFiles(writer, files)) })
	return reader, func() {
		reader.Close()
		packing.Wait()
		collectAsUsual()
	}
}

// FilesDigest returns the value of Work.FilesSHA256 for the files.
func FilesDigest(files LocalFiles) (string, error) {
	digest := sha256.New()
	if err := packFiles(digest, files); err != nil {
		return "", fmt.Errorf("cannot read the files: %w", err)
	}
	return hex.EncodeToString(digest.Sum(nil)), nil
}

func packFiles(w io.Writer, files LocalFiles) error {
	packer := filearchive.NewPacker(w)
	packer.Symlinks = true
	for _, path := range files.Paths() {
		if err := packer.Add(path); err != nil {
			return err
		}
	}
	return packer.Close()
}
