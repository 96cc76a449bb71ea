package release

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"fleet.example/fleet/core/protocol/standing"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/view"
)

// machineState is the state of one machine in one release.
type machineState struct {
	*machine
	standing.Machine
	has wire.MachineRelease
}

// survey is the state of a release.
type survey struct {
	latest, good *Version // good can be nil
	machines     []machineState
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
	versions := standing.Release{Latest: s.latest.Mark(), Trying: s.latest.judged.state == Unproven}
	if s.good != nil {
		versions.Good = new(s.good.Mark())
	}
	for _, m := range b.machines {
		if ofTarget[m] || ofLatest[m] {
			has := m.has(r.Name)
			one := machineState{m, versions.Of(has, m.report.Orders), has}
			one.Lacks = one.Lacks && ofTarget[m]
			one.Renew = one.Renew && ofLatest[m]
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
	return standing.OrderFor(m.report.Orders, v.Mark())
}

// why explains a state in a few words.
func (s machineState) why() string {
	switch {
	case s.Order != nil && s.Order.Code == "" && s.Order.Exit != nil:
		return fmt.Sprintf("%s ended with exit code %d", view.Clean(s.Order.Release.Version), *s.Order.Exit)
	case s.Order != nil:
		return view.Clean(s.Order.Release.Version) + " " + view.OrderState(*s.Order)
	case s.State == standing.Failed:
		return "has " + view.Clean(s.has.Version) + ", which is not good"
	case s.State == standing.Behind:
		return "no order on its way"
	}
	return ""
}
