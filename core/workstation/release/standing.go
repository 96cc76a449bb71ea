package release

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/view"
)

// States of a machine. A machine can also be Failed.
const (
	Current   = "current"
	Behind    = "behind"
	Unhealthy = "unhealthy" // it is current, and the version's --verify fails
)

// standing is the state of one machine in one release.
type standing struct {
	*machine
	state string
	has   wire.MachineRelease
	order *wire.OrderRecord // the one that is on its way or has failed, or nil
	// lacks means that the machine needs the last good version. renew means that its order for the latest one has expired.
	lacks, renew bool
}

func (s standing) onItsWay() bool { return s.order != nil && !wire.OrderEnded(s.order.State) }

// survey is the state of a release.
type survey struct {
	latest, good *Version // good can be nil
	machines     []standing
}

// target returns the version that the machines should have.
func (s *survey) target() *Version { return cmp.Or(s.good, s.latest) }

// stopped returns an error unless machines may catch up.
func (b *Book) stopped(s *survey) error {
	return cmp.Or(b.checkKnown(s.latest.release, s.good), b.held(s.target()))
}

// survey compares the machines with a release that has a version.
func (b *Book) survey(ctx context.Context, r *Release) (*survey, error) {
	s := &survey{latest: r.latest()}
	if _, err := b.judge(ctx, s.latest); err != nil {
		return nil, err
	}
	var err error
	if s.good, err = b.lastGood(ctx, r); err != nil {
		return nil, err
	}
	ofTarget, err := b.machinesOf(s.target())
	if err != nil {
		return nil, err
	}
	var ofLatest map[*machine]bool
	if s.latest.judged.state == Unproven && b.trustOf(s.latest.signer, r.Name) != stranger {
		if ofLatest, err = b.machinesOf(s.latest); err != nil {
			return nil, err
		}
	}
	for _, m := range b.machines {
		if ofTarget[m] || ofLatest[m] {
			one := s.standingOf(m)
			one.lacks = one.lacks && ofTarget[m]
			one.renew = one.renew && ofLatest[m]
			s.machines = append(s.machines, one)
		}
	}
	return s, nil
}

// machinesOf returns the machines that a version is for. An expired admission will bring none.
func (b *Book) machinesOf(v *Version) (map[*machine]bool, error) {
	work, err := b.open(v)
	if err != nil {
		return nil, err
	}
	machines, err := b.selected(work.Machines)
	set := make(map[*machine]bool, len(machines))
	for _, m := range machines {
		set[m] = !m.neverJoins()
	}
	return set, err
}

func (m *machine) neverJoins() bool { return m.report.Admission != nil && m.report.Admission.Expired }

// has returns the machine's version of a release. Its number is 0 if there is none.
func (m *machine) has(release string) wire.MachineRelease {
	if i := slices.IndexFunc(m.report.Has, func(has wire.MachineRelease) bool { return has.Name == release }); i >= 0 {
		return m.report.Has[i]
	}
	return wire.MachineRelease{}
}

// orderFor returns the machine's latest order for a version, or nil.
func (m *machine) orderFor(v *Version) *wire.OrderRecord {
	for i, o := range m.report.Orders {
		if o.Release != nil && o.Release.Name == v.Release && o.Release.Number == v.Number {
			return &m.report.Orders[i]
		}
	}
	return nil
}

func isOpen(o *wire.OrderRecord) bool { return o != nil && !wire.OrderEnded(o.State) }

// hasFailed reports whether only a person should decide to repeat an order. One that the plane has cancelled after other
// failures counts too, or each sync would try the version on one more machine.
func hasFailed(o *wire.OrderRecord) bool {
	return o != nil && (o.Failed() && !hasExpired(o) || o.Code == wire.OrderBatchFailed || o.MayHaveRun())
}

func hasExpired(o *wire.OrderRecord) bool {
	return o != nil && (o.State == wire.OrderExpired || o.State == wire.OrderRefused && o.Code == wire.OrderExpiredCode)
}

// leftChanged reports whether a failed order has begun, and has not been undone.
func leftChanged(o *wire.OrderRecord) bool {
	return o != nil && o.Failed() && o.StartedAt != nil && o.Code != wire.OrderUndone
}

func (s *survey) standingOf(m *machine) standing {
	target := s.target()
	one := standing{machine: m, state: Behind, has: m.has(target.Release)}
	forTarget, forLatest := m.orderFor(target), m.orderFor(s.latest)
	trying := s.latest.judged.state == Unproven
	one.renew = trying && one.has.Number < s.latest.Number && hasExpired(forLatest)
	switch has := one.has.Number; {
	case has == s.latest.Number && trying:
		one.state = Current
	case has > target.Number, has == target.Number && s.good == nil: // its version is not good
		one.state = Failed
		if isOpen(forLatest) {
			one.state, one.order = Behind, forLatest
		}
	case isOpen(forLatest):
		one.order = forLatest
	case has == target.Number && leftChanged(forLatest):
		one.state, one.order = Failed, forLatest
	case has == target.Number:
		one.state = Current
	case isOpen(forTarget):
		one.order = forTarget
	case hasFailed(forTarget):
		one.state = Failed
		one.order = forTarget
		one.lacks = s.good != nil
	default:
		one.lacks = s.good != nil
	}
	if one.state == Current && one.has.Unhealthy {
		one.state = Unhealthy
	}
	return one
}

// why explains a state in a few words.
func (s standing) why() string {
	switch {
	case s.order != nil && s.order.Code == "" && s.order.Exit != nil:
		return fmt.Sprintf("%s ended with exit code %d", view.Clean(s.order.Release.Version), *s.order.Exit)
	case s.order != nil:
		return view.Clean(s.order.Release.Version) + " " + view.OrderState(*s.order)
	case s.state == Failed:
		return "has " + view.Clean(s.has.Version) + ", which is not good"
	case s.state == Behind:
		return "no order on its way"
	}
	return ""
}
