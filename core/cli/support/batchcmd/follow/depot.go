package follow

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/join"
	"fleet.example/fleet/core/protocol/machinekey"
	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/system/backoff"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/lookup"
)

// Storage is a connection to a depot. Its method is safe for concurrent use.
type Storage interface {
	Get(ctx context.Context, o depot.Object) ([]byte, error)
}

// Depot reads the output that machines have uploaded. It is safe for concurrent use.
type Depot struct {
	Storage   Storage
	Key       *depot.Key
	KeyAdvice string // see localstate.Depot
	Plane     Plane
	// AudienceKey returns a machine's stored encryption key and audience. The audience locates its output in the depot.
	AudienceKey func(machine string) (localstate.AudienceKey, error)
	// Signer returns the key that must have signed the output of an order, or "". The function can be nil.
	Signer func(machine, batch, order string) (machinekey.Public, error)
	// OneTimeKeys returns the one-time keys of a machine's admission, to which orders were addressed before it joined. The
	// function can be nil.
	OneTimeKeys func(machine string) (join.Keys, error)
	// StoreAdmittedKeys stores the keys that an admitted machine has left at the plane. The function can be nil.
	StoreAdmittedKeys func(ctx context.Context, machine string) error
	// SkippedMachines has the IDs of the machines that are known to upload nothing.
	SkippedMachines map[string]bool
	// ExpectsUploads is true if the orders of all machines not in SkippedMachines are known to use this depot. fleet then waits for
	// their output for as long as they run.
	ExpectsUploads bool

	failureNoted sync.Once // the user was told that the depot fails
}

// NewDepot returns the reader for a depot, or nil if d is nil.
func NewDepot(d *localstate.Depot, f *batch.Finder) *Depot {
	if d == nil {
		return nil
	}
	return &Depot{Storage: d, Key: d.Key, KeyAdvice: d.KeyAdvice, Plane: f.Results, AudienceKey: f.Plane.MachineKeys().AudienceKey, Signer: f.Store.ResultSigningKey,
		OneTimeKeys: f.Plane.Admissions().OneTimeKeys, StoreAdmittedKeys: f.LearnAdmittedKey, SkippedMachines: map[string]bool{}}
}

const (
	// uploadTimeout is how long fleet waits for an object that should already be there: the first one after an order
	// starts, or the next one after it ends.
	uploadTimeout = 15 * time.Second
	// uploadGracePeriod is how long after an order ends fleet stops waiting for missing output, and reports it immediately.
	uploadGracePeriod = 2 * time.Minute
	// fetchedPieceTimeout replaces uploadTimeout and uploadGracePeriod for fetched files that have begun to arrive, because their
	// objects are large.
	fetchedPieceTimeout = 2 * time.Minute
	// noteFailureAfter is how long fleet waits for an object before it says that the depot fails.
	noteFailureAfter = 5 * time.Second
	// recordPollInterval is how often fleet asks the plane about an order while no output arrives.
	recordPollInterval = 3 * time.Second
)

// ErrNotUploaded means that the depot lacks all or the rest of a stream.
var ErrNotUploaded = errors.New("the machine has not uploaded it yet, or it expired or was lost in a restore")

// audienceKeyOf returns a machine's encryption key and audience, or the zero value if the depot cannot have output from it. d
// may be nil.
func (d *Depot) audienceKeyOf(machine string) orderformat.AudienceKey {
	if d == nil || d.SkippedMachines[machine] {
		return orderformat.AudienceKey{}
	}
	known, _ := d.AudienceKey(machine)
	audienceKey, _ := orderformat.ParseAudienceKey(known.Value)
	return cmp.Or(audienceKey, d.oneTimeKeyOf(machine))
}

func (d *Depot) oneTimeKeyOf(machine string) orderformat.AudienceKey {
	if d.OneTimeKeys == nil {
		return orderformat.AudienceKey{}
	}
	keys, _ := d.OneTimeKeys(machine) // without them, the output is missing
	return keys.AudienceKey
}

// Reaches reports whether the depot may have output of the machine. d may be nil.
func (d *Depot) Reaches(m lookup.Machine) bool { return d.audienceKeyOf(m.ID).Audience != "" }

// Slots returns where a machine may have uploaded for an order: the slot for its own key, and then the slot for its
// admission's one-time key, if it has one.
//
// A slot's name depends on the plane only through the expiry time. If the plane lies about that, the slot is simply empty.
func (d *Depot) Slots(ctx context.Context, machine, id string, expiresAt time.Time) []depot.Slot {
	// A job that is the first to use an admitted machine learns its key, but cannot record it for the team.
	if known, _ := d.AudienceKey(machine); known.Value == "" && d.StoreAdmittedKeys != nil {
		_ = d.StoreAdmittedKeys(ctx, machine) // the one-time key's slot may still have the output
	}

	slots := []depot.Slot{depot.SlotOf(d.audienceKeyOf(machine).Audience, machine, id, expiresAt)}
	if oneTime := d.oneTimeKeyOf(machine); oneTime.Audience != "" {
		slots = append(slots, depot.SlotOf(oneTime.Audience, machine, id, expiresAt))
	}
	return slots
}

// download is the state of one stream that is being read.
type download struct {
	*Depot
	record          wire.OrderRecord
	recordFetchedAt time.Time // when the plane was last asked for the record
	nextObject      depot.Object
	oneTimeSlot     *depot.Slot // the slot if the order used the admission's one-time key; nil once the slot is known
	origin          depot.ExpectedSigner
	isUploading     bool        // the depot has said that the machine uploads
	onFailure       func(error) // if set, it is told of failed attempts once they last
}

func (d *Depot) startDownload(ctx context.Context, machine, id, stream string) (*download, error) {
	record, err := d.Plane.Order(ctx, machine, id)
	if err != nil {
		return nil, err
	}

	slots := d.Slots(ctx, machine, id, record.ExpiresAt.Time) // first, because it may learn the signing key too
	origin := depot.ExpectedSigner{Machine: machine}
	if d.Signer != nil {
		origin.Key, err = d.Signer(machine, record.Batch, id)
		if err != nil {
			return nil, err
		}
	}

	begun := &download{Depot: d, record: record, origin: origin, recordFetchedAt: time.Now(), nextObject: depot.Object{Slot: slots[0], Stream: stream}}
	if len(slots) > 1 {
		begun.oneTimeSlot = &slots[1]
	}

	return begun, nil
}

// get downloads the next object. An order may have been addressed to the machine's own key or to its admission's
// one-time key, which have different slots, so get tries both until one has an object.
func (d *download) get(ctx context.Context) ([]byte, error) {
	data, err := d.Storage.Get(ctx, d.nextObject)
	if d.oneTimeSlot != nil && errors.Is(err, depot.ErrMissing) {
		other := d.nextObject
		other.Slot = *d.oneTimeSlot
		data, err = d.Storage.Get(ctx, other)
		if err == nil {
			d.nextObject = other
		}
	}
	if err == nil {
		d.oneTimeSlot = nil
	}

	return data, err
}

// print writes the output from an offset on, until the command ends.
func (d *Depot) print(ctx context.Context, one *fanout.MachineCall, id string, at int64) error {
	stream, err := d.startDownload(ctx, one.ID, id, depot.StreamOutput)
	if err != nil {
		return err
	}

	stream.onFailure = func(err error) {
		d.failureNoted.Do(func() { one.Notef("fleet: %s; trying again", err) })
	}

	out := newOutputWriter(one, at)
	for {
		body, last, err := stream.read(ctx)
		if errors.Is(err, ErrNotUploaded) && stream.nextObject.Number > 0 {
			if whole, replaced := stream.readWhole(ctx); replaced {
				return out.write(whole)
			}
		}
		if err != nil {
			return err
		}

		part, err := depot.ParsePart(body)
		if err != nil {
			return err
		}

		if err := out.write(part); err != nil {
			return err
		}
		if last {
			one.StdoutComplete = one.LostOutputBytes > 0 && stream.confirmsStdout(ctx, one.StdoutBytes)
			return nil
		}
	}
}

// confirmsStdout reports whether the last part is followed by a depot.EncodeTrailer with this size.
func (d *download) confirmsStdout(ctx context.Context, size int64) bool {
	data, err := d.Storage.Get(ctx, d.nextObject)
	if err != nil {
		return false
	}
	body, _, err := d.nextObject.OpenSigned(d.origin, d.Key, data)
	return err == nil && bytes.Equal(body, depot.EncodeTrailer(size))
}

// readWhole returns the complete output if the machine has merged its parts into one object. That can happen midway
// through reading, for example while this workstation was asleep.
func (d *download) readWhole(ctx context.Context) (whole depot.Part, replaced bool) {
	first := depot.Object{Slot: d.nextObject.Slot, Stream: depot.StreamOutput}
	data, err := d.Storage.Get(ctx, first)
	if err != nil {
		return whole, false
	}
	body, last, err := first.OpenSigned(d.origin, d.Key, data)
	if err != nil || !last {
		return whole, false
	}
	whole, err = depot.ParsePart(body)
	return whole, err == nil
}

// OpenFetchedFiles returns the archive of the files that an order fetches. The reader waits for the order and for its upload.
// The caller must close it.
func (d *Depot) OpenFetchedFiles(ctx context.Context, machine, id string) (io.ReadCloser, error) {
	stream, err := d.startDownload(ctx, machine, id, depot.StreamFetched)
	if err != nil {
		return nil, err
	}
	return depot.Concatenate(ctx, stream.read), nil
}

// objectTimeout returns how long fleet waits for the next object once it is due.
func (d *download) objectTimeout() time.Duration {
	switch {
	case d.nextObject.Stream == depot.StreamFetched && d.nextObject.Number > 0:
		return fetchedPieceTimeout
	case !d.isUploading && d.record.EndedAt != nil && time.Since(d.record.EndedAt.Time) > uploadGracePeriod:
		return 0
	}
	return uploadTimeout
}

// read waits for the next object.
func (d *download) read(ctx context.Context) (body []byte, last bool, err error) {
	delays := backoff.Delays{First: 25 * time.Millisecond, Limit: 500 * time.Millisecond}
	began := time.Now()
	due := began

	// A machine uploads its first output object when the order starts, so if that is missing, the order probably has no
	// depot. An order with phases is the exception: it may have broken the network before that upload, and its undo
	// will repair it.
	awaitsOrder := d.ExpectsUploads || d.nextObject.Number > 0 || d.nextObject.Stream != depot.StreamOutput
	for {
		data, err := d.get(ctx)
		if err == nil {
			body, last, err = d.nextObject.OpenSigned(d.origin, d.Key, data)
			d.nextObject.Number++
			if errors.Is(err, depot.ErrNotReader) && d.KeyAdvice != "" {
				err = fmt.Errorf("%w: %s", err, d.KeyAdvice)
			}
			return body, last, err
		}

		missing := errors.Is(err, depot.ErrMissing)
		awaitsOrder = awaitsOrder || !missing // the outage may have delayed the machine too
		if errors.Is(err, depot.ErrUploadInProgress) {
			due = time.Now()
			d.isUploading = true
		} else if d.isOrderRunning(ctx) && (awaitsOrder || d.record.Phase != "") {
			due = time.Now()
		}

		if !missing && d.onFailure != nil && ctx.Err() == nil && time.Since(began) >= noteFailureAfter {
			d.onFailure(err)
		}

		switch {
		case ctx.Err() != nil:
			return nil, false, ctx.Err()
		case depot.HasStatus(err, depot.StatusFreed):
			return nil, false, err
		case !errors.Is(err, depot.ErrPinMismatch) && time.Since(due) < d.objectTimeout():
		case !missing:
			return nil, false, err
		case d.nextObject.Number == 0:
			return nil, false, fmt.Errorf("not found in the depot: %w", ErrNotUploaded)
		default:
			return nil, false, fmt.Errorf("the rest is not in the depot: %w", ErrNotUploaded)
		}

		if err := delays.Wait(ctx); err != nil {
			return nil, false, err
		}
	}
}

// isOrderRunning reports whether the order is still at work, as far as the plane has said.
func (d *download) isOrderRunning(ctx context.Context) bool {
	if !wire.OrderEnded(d.record.State) && time.Since(d.recordFetchedAt) >= recordPollInterval {
		if record, err := d.Plane.Order(ctx, d.record.Machine, d.record.ID); err == nil {
			d.record = record
		}
		d.recordFetchedAt = time.Now()
	}
	return !wire.OrderEnded(d.record.State) && !d.record.Silent
}
