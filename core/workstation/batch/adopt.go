package batch

import (
	"context"
	"errors"
	"slices"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/tooold"
	"fleet.example/fleet/core/protocol/order"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/operator"
)

// A retry from a memo lends the person's key to what somebody else has written. It must therefore order nothing that the
// memo's signer could not order now, and must read no local file (R52).

// CheckShared returns an error unless the plane lets a person add a round to the batch of another one.
func (f *Finder) CheckShared(ctx context.Context) error {
	version, err := f.Client.Version(ctx)
	if err == nil && !slices.Contains(version.Features, wire.FeatureSharedBatches) {
		return tooold.Plane("to retry the batch of another person")
	}
	return err
}

// adopt makes a job from a memo ready for this person's signature. "submitter" is that of the batch.
func (m *Memory) adopt(p *operator.Plane, job *Job, submitter string, from *memo) error {
	name, _ := m.signer(from)
	refuse := func(why any) *fault.Error {
		return fault.New(fault.Refused, wire.OrderNotAllowed, "cannot repeat what %s has signed for the batch %s: %v", name, from.Batch, why).
			WithHint("submit a new batch if you agree with what this prints: %s", command.Quote("fleet", "order", "show", submitter+":"+from.Batch))
	}
	_, key := m.team.Holder(from.key)
	if key == nil {
		return refuse("the team has removed the key")
	}
	signer, err := teamlist.ParseKey(key.Line)
	if err != nil {
		return err
	}
	if err := job.Confine(signer, time.Now()); err != nil {
		return refuse(err)
	}
	for _, machine := range job.Machines {
		entry, err := p.TeamEntry(machine.ID)
		if err != nil {
			return err
		}
		if entry.ID == "" {
			return refuse(machine.Label() + " is not in the team's directory")
		}
	}
	if !m.call.WantsJSON() {
		m.call.Notef("fleet: repeating what %s signed at %s: %s", name, from.At.Local().Format(time.DateTime), quoteExact(job.Work.Argv))
	}
	return m.adoptFiles(job, from)
}

func quoteExact(argv []wire.Exact) string {
	var given []string
	for _, word := range argv {
		given = append(given, string(word))
	}
	return command.Quote(given...)
}

// Confine prepares the job of another key for this person's signature. It returns an error unless that key may order it
// now. For a limited key, it changes the work as a machine does for that key's own order. It changes Argv and Phases in place.
func (j *Job) Confine(by wire.Signer, now time.Time) error {
	sample := j.Sample(now)
	if err := order.Allows(by, sample, now); err != nil {
		return err
	}
	order.Confine(by, sample) // the sample shares Argv and Phases with the work
	j.Work.Guarded = sample.Guarded
	j.Work.Replaces = sample.Replaces
	return nil
}

// adoptFiles gives the job the files that the depot still has of its batch.
func (m *Memory) adoptFiles(job *Job, from *memo) error {
	if len(job.Work.Files) == 0 || job.Work.Release != nil {
		return nil
	}
	gone := fault.New(fault.NotFound, "files_gone", "the depot no longer has the files of the batch %s", from.Batch).
		WithHint("retry on the computer that submitted it, or submit a new batch")
	u := from.Upload
	if u == nil {
		return gone
	}
	_, builtIn := m.depot.BuiltIn()
	if latest := latestExpiry(u.Until); builtIn { // a bucket keeps them for as long as its lifecycle rule says
		work := &job.Work
		switch {
		case !latest.After(time.Now().Add(time.Minute)):
			return gone
		case work.Until.After(latest), work.NotBefore.After(latest), job.ExpiryChosen && work.Life > time.Until(latest):
			return fault.Usagef("an order with the files of this batch must expire by %s", latest.Local().Format(time.DateTime))
		}
		work.Life = min(work.Life, time.Until(latest))
	}
	job.shared = u
	job.Work.FilesSHA256 = u.Files.SHA256
	job.KeptFiles = func(ctx context.Context, room depot.Reservation) (*wire.OrderFiles, error) {
		files, err := depot.OfferAgain(ctx, m.depot, room, m.depot.Route, u.Files)
		if errors.Is(err, depot.ErrMissing) {
			return nil, gone
		}
		return files, err
	}
	return nil
}
