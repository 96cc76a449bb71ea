package batch

import (
	"context"
	"fmt"
	"slices"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/depot/s3"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/operator"
	"fleet.example/fleet/core/workstation/view"
)

// outputLife is how long a depot accepts and keeps objects after the order's expiry time.
const outputLife = 7 * 24 * time.Hour

// Reserve makes room in a depot, with at most one signature.
func Reserve(ctx context.Context, c *command.Call, d depot.Storage, key Key, need depot.Need) (depot.Reservation, error) {
	need, err := signedBy(c, key, need)
	if err != nil {
		return nil, err
	}
	return d.Reserve(ctx, need)
}

// signedBy returns the need with the function that signs it.
func signedBy(c *command.Call, key Key, need depot.Need) (depot.Need, error) {
	touch, err := key.NeedsTouch()
	if err != nil {
		return need, err
	}
	need.Touch = touch
	need.Sign = func(message []byte) ([]byte, error) {
		if touch {
			c.Notef("touch your security key to make room in the depot")
		}
		return key.Sign(message, wire.NamespaceRoom)
	}
	return need, nil
}

// carriesFiles reports whether the job cannot run without a depot.
func (j *Job) carriesFiles() bool { return len(j.Work.Files) > 0 || len(j.Work.Fetch) > 0 }

// checkDepot returns an error if a job needs a depot, and the person has none.
func (s *Submitter) checkDepot(jobs []Job) error {
	if s.Depot != nil || !slices.ContainsFunc(jobs, func(j Job) bool { return j.carriesFiles() }) {
		return nil
	}
	return fault.New(fault.Refused, "no_depot", "--file and --fetch need a depot; nothing was submitted").WithHint("fleet help depot")
}

// addDepot gives the orders of the entries their part of the depot. If no files travel, the orders work without it, and
// a failure is only a note.
func (p *Plan) addDepot(ctx context.Context, entries []*Entry) error {
	s := p.by
	if s.Depot == nil || len(entries) == 0 {
		return nil
	}
	withFiles := slices.ContainsFunc(entries, func(e *Entry) bool { return e.job.carriesFiles() })
	err := p.grant(ctx, entries, withFiles)
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case err != nil && withFiles:
		return fmt.Errorf("%w; nothing was submitted", operator.DepotFault(err))
	case err != nil:
		s.Call.Notef("fleet: %s; the output of this batch stays on the machines", err)
	}
	return nil
}

func (p *Plan) grant(ctx context.Context, entries []*Entry, withFiles bool) error {
	s := p.by
	latest := slices.MaxFunc(entries, func(a, b *Entry) int { return a.order.ExpiresAt.Compare(b.order.ExpiresAt.Time) })
	wanted := latest.order.ExpiresAt.Time
	if err := s.Depot.LearnUploads(ctx, operator.DirsOf(s.Call.Getenv), false); err != nil {
		return err
	}
	entries, err := s.ableToUpload(entries)
	if err != nil || len(entries) == 0 {
		return err
	}
	room, err := s.reserve(ctx, wanted.Add(p.keepsFiles(wanted)), withFiles)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if err := e.expireBefore(room.Until()); err != nil {
			return err
		}
	}
	if end := latest.order.ExpiresAt; end.Before(wanted) && time.Until(end.Time) < 5*24*time.Hour {
		s.Call.Notef("fleet: the orders expire at %s, before the credentials for S3 do", end.Local().Format(time.DateTime))
	}
	readers := s.readers()
	files := map[*Job]*wire.OrderFiles{}
	for _, e := range entries {
		if len(e.job.Work.Files) > 0 && files[e.job] == nil {
			if files[e.job], err = p.filesFor(ctx, room, e.job, entries); err != nil {
				return err
			}
		}
		grant, err := e.grantIn(room)
		if err != nil {
			return err
		}
		e.order.Depot = &wire.OrderDepot{DepotGrant: grant, Readers: readers, Files: files[e.job], Fetch: e.job.Work.Fetch}
	}
	return nil
}

// reserve returns room for orders that expire at this time. The batches of one command share it if they can, so that a
// security key needs one touch for all.
func (s *Submitter) reserve(ctx context.Context, expires time.Time, withFiles bool) (depot.Reservation, error) {
	need := depot.Need{Until: expires.Add(outputLife), LimitBytes: depot.OutputLimit, Files: withFiles}
	if withFiles {
		need.LimitBytes += depot.FilesLimit
	}
	const slack = time.Hour // the command has taken some time since the last batch
	if s.room != nil && need.Until.Before(s.roomNeed.Until.Add(slack)) && need.LimitBytes <= s.roomNeed.LimitBytes {
		return s.room, nil
	}
	room, err := Reserve(ctx, s.Call, s.Depot, s.Key, need)
	if err != nil {
		return nil, err
	}
	s.room, s.roomNeed = room, need
	return room, nil
}

// Room returns room in the depot for files, and for the orders that expire until this time.
func (o *Client) Room(ctx context.Context, expires time.Time) (depot.Reservation, error) {
	s := &o.submitter
	if err := s.Depot.LearnUploads(ctx, operator.DirsOf(o.Call.Getenv), false); err != nil {
		return nil, err
	}
	return s.reserve(ctx, expires, true)
}

// forPuts completes the error for a program without wire.FeatureDepotPuts.
const forPuts = "for a bucket without POST policies"

// ableToUpload leaves out the machines whose agents cannot use the bucket. It fails if their orders depend on it.
func (s *Submitter) ableToUpload(entries []*Entry) (able []*Entry, err error) {
	if s.Depot.Uploads() != s3.Puts {
		return entries, nil
	}
	var names []string
	for _, e := range entries {
		switch {
		case e.withoutPuts == nil:
			able = append(able, e)
		case e.job.carriesFiles():
			return nil, e.withoutPuts
		default:
			names = append(names, e.Label())
			err = e.withoutPuts
		}
	}
	if err != nil {
		s.Call.Notef("fleet: %s; the output of %s stays there", err, view.Names(names))
	}
	return able, nil
}

// grantIn returns the right of the machine to write to the slot of its order.
func (e *Entry) grantIn(room depot.Reservation) (wire.DepotGrant, error) {
	o := e.order
	slot := depot.SlotOf(o.Audience, o.Machine, o.ID, o.ExpiresAt.Time)
	if e.withoutPuts != nil {
		if grant, accepted := s3.FormOf(room, slot); accepted {
			return grant, nil
		}
	}
	if len(e.job.Work.Fetch) > 0 {
		return room.Grant(slot, depot.Output, depot.Fetched)
	}
	return room.Grant(slot, depot.Output)
}

// readers returns the keys for which machines seal their output: this computer's, and those of the team. A team with a chain
// has a key of its own, and none of its computers has a released fleet.
func (s *Submitter) readers() []string {
	own := s.Depot.Key.Reader()
	var others []string
	v := s.Plane.Team()
	if v.Chained() {
		others = append([]string{v.Chain.Key}, v.Chain.Unsealed...)
	} else if v != nil {
		others = v.Readers()
	}
	others = slices.DeleteFunc(others, func(r string) bool { return r == own })
	readers := append([]string{own}, others...)
	if len(others) == 0 || v.Chained() {
		readers = depot.AcceptCompression(readers)
	}
	if len(readers) > wire.MaxDepotReaders {
		s.Call.Notef("fleet: only %d of the team's computers can read the output", wire.MaxDepotReaders)
		return readers[:wire.MaxDepotReaders]
	}
	return readers
}

// latestExpiry returns when an order must expire to have time for its transfers: a day before its links end, or a
// seventh of their life if that is shorter.
func latestExpiry(linksEnd time.Time) time.Time {
	return linksEnd.Add(-min(24*time.Hour, time.Until(linksEnd)/7)).Truncate(time.Second)
}

// expireBefore makes an order with files expire while its links still work. It shortens only a default.
func (e *Entry) expireBefore(linksEnd time.Time) error {
	o := e.order
	latest := latestExpiry(linksEnd)
	if !e.job.carriesFiles() || !o.ExpiresAt.After(latest) {
		return nil
	}
	if e.job.ExpiryChosen || !e.job.Work.Until.IsZero() || !o.NotBefore.Before(latest) {
		return fault.Usagef("an order with files in this depot must expire by %s", latest.Local().Format(time.DateTime)).
			WithHint("S3 signs for seven days at most, and not beyond the end of a session token; choose an earlier --expires and --not-before")
	}
	o.ExpiresAt.Time = latest
	return nil
}

// Uploads reports whether the machine may upload the output of its order. For an order that the plane had already,
// fleet does not know.
func (e *Entry) Uploads() bool { return e.Known || e.order != nil && e.order.Depot != nil }
