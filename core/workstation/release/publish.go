package release

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/order"
	"fleet.example/fleet/core/protocol/standing"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/fanout"
	"fleet.example/fleet/core/workstation/operator"
)

// Draft is a version as a command line gives it.
type Draft struct {
	Name, Version string
	Machines      Selection
	Job           batch.Job // without machines
	Each          batch.EachDir
	Pacing        func(machines int) wire.Pacing
}

const codeDiffers = "version_differs"

// Machines returns the machines that a draft is for.
func (b *Book) Machines(draft Draft) ([]fanout.Machine, error) {
	machines, err := b.machinesFor(draft.Machines)
	list := make([]fanout.Machine, len(machines))
	for i, m := range machines {
		list[i] = fanout.Machine{ID: m.ID, Name: m.label()}
	}
	return list, err
}

func (b *Book) machinesFor(s Selection) ([]*machine, error) {
	if err := b.checkNames(s); err != nil {
		return nil, err
	}
	machines, err := b.selected(s)
	machines = slices.DeleteFunc(machines, (*machine).neverJoins)
	if err == nil && len(machines) == 0 {
		err = fault.New(fault.NotFound, wire.CodeNotFound, "no machine of the team matches %s", s).
			WithHint("a release selects by the labels in the team's directory; pull it, or set them with fleet label")
	}
	return machines, err
}

// Publish stores a version, and submits its batch. If the draft is the latest version, it adds what is missing.
func (b *Book) Publish(ctx context.Context, draft Draft) (Sent, error) {
	r := b.release(draft.Name)
	if err := r.checkComplete(); err != nil {
		return Sent{}, err
	}
	machines, err := b.machinesFor(draft.Machines)
	if err != nil {
		return Sent{}, err
	}
	work := &body{Work: draft.Job.Work, Env: draft.Job.Values.Env, Input: draft.Job.Values.Input, Pacing: draft.Pacing(len(machines)), Machines: draft.Machines}
	work.Work.InTurn = true
	if earlier := b.lastNamed(r, draft.Version); earlier != nil {
		if err := b.checkSame(earlier, draft, work); err != nil {
			return Sent{}, err
		}
		state, err := b.judge(ctx, earlier)
		if err != nil {
			return Sent{}, err
		}
		// Without its batch, nothing can prove a version. Machines may know the IDs of its orders, so it needs a new number.
		if earlier == r.latest() && (state == Good || earlier.judged.batch != nil) {
			return b.giveAgain(ctx, earlier, draft, work, machines)
		}
	}
	v, err := b.newVersion(ctx, r, draft.Version, work)
	if err != nil {
		return Sent{}, err
	}
	if len(work.Work.Files) > 0 {
		v.Files = v.Number
	}
	if err := b.chooseEntries(ctx, v, draft); err != nil {
		return Sent{}, err
	}
	d, err := b.deliver(ctx, v, machines, draft.Job.WithEach)
	if err != nil {
		return Sent{}, err
	}
	d.job().Files = draft.Job.Files
	d.job().ExpiryChosen = draft.Job.ExpiryChosen
	return b.publish(ctx, d)
}

// lastNamed returns the latest version with this name since the release was last removed, or nil.
func (b *Book) lastNamed(r *Release, name string) *Version {
	for _, v := range r.versions {
		if v.removes() {
			break
		}
		if v.Version == name && (v == r.latest() || b.trustOf(v.signer, r.Name) != stranger) {
			return v
		}
	}
	return nil
}

// newVersion returns a version that the depot does not have yet.
func (b *Book) newVersion(ctx context.Context, r *Release, name string, work *body) (*Version, error) {
	own, err := b.ownKey()
	if err != nil {
		return nil, err
	}
	v := &Version{signer: own.Fingerprint, release: r, opened: work}
	v.header = b.header(kindVersion, r.Name, b.nextNumber(r))
	v.Version, v.First = name, v.Number
	if r.exists() {
		v.First = r.first()
	}
	work.Work.Release = new(v.Mark())
	v.Submitter, err = b.client.Person(ctx)
	return v, err
}

// chooseEntries gives a new version those of --each, or else those of the version before it.
func (b *Book) chooseEntries(ctx context.Context, v *Version, draft Draft) error {
	r := v.release
	if draft.Each != "" {
		v.setID = setID{v.Number, draft.Job.Work.Each, v.signer}
		return b.entriesOf(v).add(ctx, draft.Each)
	}
	if !r.exists() {
		return nil
	}
	before := r.latest()
	if b.trustOf(before.signer, r.Name) == stranger {
		_, err := b.open(before)
		return err
	}
	v.setID, v.opened.Work.Each = before.setID, before.EachName
	if slices.ContainsFunc(v.opened.Work.Files, func(name batch.FileName) bool { return name.String() == string(v.EachName) }) {
		return fault.Usagef("--file and the entries of %s both have the last name %s", r.Name, string(v.EachName))
	}
	return b.checkEntries(before)
}

// publish stores a new version and submits its batch. It stores nothing if no machine can get an order.
func (b *Book) publish(ctx context.Context, d *delivery) (Sent, error) {
	v := d.version
	if err := b.checkOwnLimits(d.job()); err != nil {
		return Sent{}, err
	}
	plan, err := b.client.Prepare(ctx, d.request)
	if err != nil {
		return Sent{}, err
	}
	ready := 0
	for _, e := range plan.Addressees {
		if e.Err == nil {
			ready++
		}
	}
	if ready == 0 && !v.removes() {
		b.call.Notef("fleet: %s is not published, because no machine can get it", v.Mark())
		return b.sendPlan(ctx, d, plan)
	}
	v.Canary = min(v.opened.Pacing.Canary, ready)
	if err := b.store(ctx, d); err != nil {
		return Sent{}, fmt.Errorf("%w; nothing was published", err)
	}
	if err := b.announce(ctx, v); err != nil { // only the answer may be lost
		return Sent{}, fmt.Errorf("%w; no machine has an order, so repeat the command", err)
	}
	sent, err := b.sendPlan(ctx, d, plan)
	if err != nil && !v.removes() {
		b.call.Notef("fleet: the depot has %s, but its orders may be missing; to submit them, repeat the command", v.Mark())
	}
	return sent, err
}

// checkOwnLimits keeps a job from publishing what its machines would refuse.
func (b *Book) checkOwnLimits(job *batch.Job) error {
	own, err := b.ownKey()
	if err != nil {
		return err
	}
	if err := order.Allows(own.Signer, job.Sample(b.now()), b.now()); err != nil {
		return fault.New(fault.Refused, wire.OrderNotAllowed, "%s cannot publish this: %w", own.Comment, err).
			WithHint("an administrator sets the limits of a key with fleet team add")
	}
	return nil
}

// store uploads the files and entries of a new version, and completes its document.
func (b *Book) store(ctx context.Context, d *delivery) error {
	v, job := d.version, d.job()
	work := v.opened
	room, err := b.client.Room(ctx, later(job.Work.Until, b.now().Add(max(job.Work.Life, batch.UsualExpiry))))
	if err != nil {
		return operator.DepotFault(err)
	}
	if v.Files == v.Number {
		archive, done := batch.Archive(job.Files)
		work.Files, err = depot.KeepFiles(ctx, b.shelf, room, filesPrefix(v.Release, v.Number), archive)
		done()
		if err != nil {
			return operator.DepotFault(errors.Join(fmt.Errorf("cannot upload the files: %w", err), b.dropFiles(ctx, v)))
		}
		work.Work.FilesSHA256, job.Work.FilesSHA256 = work.Files.SHA256, work.Files.SHA256
	}
	if err := d.entries.store(ctx); err != nil {
		return err
	}
	if v.Digest, err = work.digest(v.Number); err != nil {
		return err
	}
	v.Body, err = seal(b, *work)
	return err
}

// announce writes the document of a version that store() has completed.
func (b *Book) announce(ctx context.Context, v *Version) error {
	what := v.Mark().String()
	if v.removes() {
		what = "the removal of " + v.Release
	}
	if err := write(ctx, b, v.release, v.versionDoc, what); err != nil {
		return err
	}
	v.release.versions = slices.Insert(v.release.versions, 0, v)
	v.release.later = ""
	b.remember()
	return nil
}

func later(x, y time.Time) time.Time {
	if x.After(y) {
		return x
	}
	return y
}

// dropFiles frees the part of an upload that has arrived.
func (b *Book) dropFiles(ctx context.Context, v *Version) error {
	var pieces []object
	for number := range len(v.opened.Files.MACs) {
		pieces = append(pieces, object{name: filesPrefix(v.Release, v.Number) + strconv.Itoa(number)})
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), depot.ReserveWithin)
	defer cancel()
	if b.remove(ctx, v.release, pieces) != nil {
		return errors.New("a part of them stays in the depot for a day")
	}
	return nil
}

// digest covers what a version does, and on which machines. It leaves out when and how quickly.
func (w body) digest(number int64) ([]byte, error) {
	w.Pacing, w.Files = wire.Pacing{}, nil
	w.Work.Release, w.Work.Each = nil, ""
	w.Work.GuardFiles = false
	w.Work.NotBefore = time.Time{}
	w.Work.Until = time.Time{}
	w.Work.Life = 0
	text, err := json.Marshal(w)
	return batch.SlowDigest(strconv.AppendInt([]byte("fleet release "), number, 10), text), err
}

// giveAgain adds the draft's entries to the latest version, and leaves an order for each machine that lacks it. The
// version must be good, or have its batch.
func (b *Book) giveAgain(ctx context.Context, v *Version, draft Draft, work *body, machines []*machine) (Sent, error) {
	// A job cannot open the version. It has the same work, and uploads the same files for these orders alone.
	_, err := b.open(v)
	isJob := errors.Is(err, errNoTeamKey)
	if isJob {
		work.Work.Release, work.Work.Each = new(v.Mark()), v.EachName
		v.opened = work
		err = b.checkEntries(v)
	} else if err == nil {
		err = b.held(v)
	}
	if err == nil && draft.Each != "" && !isJob {
		err = b.entriesOf(v).add(ctx, draft.Each)
	}
	if err != nil {
		return Sent{}, err
	}
	waiting, err := b.stillWaiting(v, machines)
	if err != nil {
		return Sent{}, err
	}
	machines = slices.DeleteFunc(machines, func(m *machine) bool { return m.has(v.Release).Number >= v.Number || standing.IsOpen(m.orderFor(v)) })
	d, err := b.deliver(ctx, v, machines, draft.Job.WithEach)
	if err != nil {
		return Sent{}, err
	}
	job, typed := d.job(), draft.Job.Work
	if isJob {
		job.KeptFiles = nil
		job.Files = draft.Job.Files
	}
	if v.judged.state == Good {
		d.catchUp(b.now())
	} else {
		err = b.continueIn(ctx, d, v.judged.batch)
	}
	job.Work.NotBefore = typed.NotBefore
	job.Work.Until = typed.Until
	job.Work.Life = typed.Life
	job.ExpiryChosen = draft.Job.ExpiryChosen
	if err := cmp.Or(err, b.checkOwnLimits(job)); err != nil {
		return Sent{}, err
	}
	if len(machines) == 0 {
		return Sent{Version: v.Mark(), Batch: v.Submitter + ":" + v.batchID(), Members: waiting}, d.entries.store(ctx)
	}
	sent, err := b.send(ctx, d)
	if d.request.Batch == v.batchID() {
		sent.Members = append(sent.Members, waiting...)
	}
	return sent, err
}

// checkSame returns an error unless a draft does what the version with its name does.
func (b *Book) checkSame(v *Version, draft Draft, work *body) (err error) {
	if len(work.Work.Files) > 0 {
		if work.Work.FilesSHA256, err = batch.FilesDigest(draft.Job.Files); err != nil {
			return err
		}
	}
	digest, err := work.digest(v.Number)
	if err == nil && (!bytes.Equal(digest, v.Digest) || draft.Each != "" && v.Entries == 0) {
		return fault.New(fault.Refused, codeDiffers, "%s is published with other scripts, files, options or machines, and a version never changes", v.Mark()).
			WithHint("publish this under a new version")
	}
	return err
}
