package release

import (
	"bytes"
	"context"
	"encoding/json"
	"slices"
	"strconv"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/fanout"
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
func (r *Release) Machines(draft Draft) ([]fanout.Machine, error) {
	machines, err := draft.Machines.chooseTyped(r.machines)
	list := make([]fanout.Machine, len(machines))
	for i, m := range machines {
		list[i] = fanout.Machine{ID: m.ID, Name: m.label()}
	}
	return list, err
}

// Publish stores a version, and submits its batch. If the draft is the latest version, it adds what is missing.
func (b *Book) Publish(ctx context.Context, draft Draft) (Sent, error) {
	r := b.Release(draft.Name)
	if err := r.checkComplete(); err != nil {
		return Sent{}, err
	}
	machines, err := draft.Machines.chooseTyped(r.machines)
	if err != nil {
		return Sent{}, err
	}
	work := &body{Work: draft.Job.Work, Env: draft.Job.Values.Env, Input: draft.Job.Values.Input, Pacing: draft.Pacing(len(machines)), Machines: draft.Machines}
	work.Work.InTurn = true
	if earlier := r.lastNamed(draft.Version); earlier != nil {
		if err := checkSame(earlier, draft, work); err != nil {
			return Sent{}, err
		}
		if r.canRepeat(earlier) {
			repeat, err := r.planRepetition(draft, work, machines, time.Now())
			if err != nil {
				return Sent{}, err
			}
			return b.sender.sendRepetition(ctx, r, repeat)
		}
	}
	v, err := b.sender.newVersion(ctx, r, draft.Version, work)
	if err != nil {
		return Sent{}, err
	}
	if len(work.Work.Files) > 0 {
		v.Files = v.Number
	}
	if draft.Each != "" {
		v.setID = setID{v.Number, draft.Job.Work.Each, v.signer}
		err = b.sender.entriesOf(r, v).add(ctx, draft.Each)
	} else {
		err = r.inheritEntries(v)
	}
	if err != nil {
		return Sent{}, err
	}
	d := newDelivery(v, machines)
	d.takeOptions(draft.Job)
	d.files = draft.Job.Files
	return b.sender.publish(ctx, r, d)
}

// takeOptions gives the orders the window and the options of a command line.
func (d *delivery) takeOptions(typed batch.Job) {
	d.body.Work.NotBefore = typed.Work.NotBefore
	d.body.Work.Until = typed.Work.Until
	d.body.Work.Life = typed.Work.Life
	d.expiryChosen = typed.ExpiryChosen
	d.withEach = typed.WithEach
}

// lastNamed returns the latest version with this name since the release was last removed, or nil.
func (r *Release) lastNamed(name string) *Version {
	for _, v := range r.versions {
		if v.removes() {
			break
		}
		if v.Version == name && (v == r.latest() || !r.isFromStranger(v)) {
			return v
		}
	}
	return nil
}

// inheritEntries gives a new version without --each the entries of the version before it.
func (r *Release) inheritEntries(v *Version) error {
	if !r.exists() {
		return nil
	}
	before := r.latest()
	if r.isFromStranger(before) {
		return strangerError(before)
	}
	v.setID, v.body.Work.Each = before.setID, before.EachName
	if slices.ContainsFunc(v.body.Work.Files, func(name batch.FileName) bool { return name.String() == string(v.EachName) }) {
		return fault.Usagef("--file and the entries of %s both have the last name %s", r.Name, string(v.EachName))
	}
	return r.checkEntries(before)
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

// checkSame returns an error unless a draft does what the version with its name does.
func checkSame(v *Version, draft Draft, work *body) (err error) {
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
