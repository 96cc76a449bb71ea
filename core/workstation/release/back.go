package release

import (
	"context"
	"errors"
	"slices"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

// Previous returns the version to which Back returns: the last good one if the latest is not good or is held, and
// otherwise the good one before it. It never returns one that was taken back, so the command can be repeated.
func (r *Release) Previous() (*Version, error) {
	if err := r.checkComplete(); err != nil {
		return nil, err
	}
	latest := r.latest()
	if errors.Is(latest.unreadable, errNoTeamKey) {
		return nil, latest.unreadable
	}
	inForce := latest.state == Good && r.checkNotHeld(latest) == nil
	if inForce && r.takesBack(latest) != 0 {
		return nil, fault.New(fault.Refused, "already_back", "%s is already back at %s", r.Name, latest.Version).
			WithHint("to see the machines: fleet release ls %s\nfor any other version, publish it again with fleet run --release", r.Name)
	}
	v := r.findGood(func(v *Version) bool {
		takenBack := slices.ContainsFunc(r.versions, func(later *Version) bool { return r.takesBack(later) == v.Number })
		return v == latest || takenBack || inForce && v.Version == latest.Version
	})
	if v == nil {
		return nil, fault.New(fault.NotFound, wire.CodeNotFound, "%s has no good version before %s", r.Name, latest.Version).
			WithHint("publish a new version, or forget the release: fleet release rm %s", r.Name)
	}
	if err := r.checkNotHeld(v); err != nil {
		return nil, fault.Of(err).WithHint("publish a new version, or as an administrator run: fleet release keep %s", r.Name)
	}
	return v, nil
}

// HasUnknownAfter reports whether a key that this computer does not know has signed a later version.
func (r *Release) HasUnknownAfter(v *Version) bool { return r.checkKnown(v) != nil }

// takesBack returns v.TakesBack if a full member has signed it. A job must not be able to block the way back.
func (r *Release) takesBack(v *Version) int64 {
	if r.trustOf(v.signer) <= limited {
		return 0
	}
	return v.TakesBack
}

// Selection returns the machines that a result of Previous is for.
func (v *Version) Selection() Selection { return v.body.Machines }

// Back publishes a result of Previous under a new number.
func (b *Book) Back(ctx context.Context, r *Release, previous *Version) (Sent, error) {
	if err := b.shelf.requireFull(r, "fleet release back"); err != nil {
		return Sent{}, err
	}
	work := *previous.body
	machines, err := work.Machines.choose(r.machines)
	if err != nil {
		return Sent{}, err
	}
	v, err := b.sender.newVersion(ctx, r, previous.Version, &work)
	if err != nil {
		return Sent{}, err
	}
	v.Files, v.setID = previous.Files, previous.setID
	v.TakesBack = max(r.takesBack(r.latest()), r.takesBack(previous))
	if r.latest().state == Good {
		v.TakesBack = r.latest().Number
	}
	d := newDelivery(v, machines)
	d.renewWindow(time.Now())
	return b.sender.publish(ctx, r, d)
}
