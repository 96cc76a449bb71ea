package release

import (
	"cmp"
	"fmt"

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

// checkCatchingUp returns an error unless machines may catch up.
func (r *Release) checkCatchingUp(s *survey) error {
	if err := r.checkKnown(s.good); err != nil {
		return err
	}
	return r.checkNotHeld(s.target())
}

// survey compares the machines with a release that has a version.
func (r *Release) survey() (*survey, error) {
	s := &survey{latest: r.latest(), good: r.lastGood()}
	ofTarget, err := r.machinesOf(s.target())
	if err != nil {
		return nil, err
	}
	var ofLatest map[*machine]bool
	if s.latest.state == Unproven && !r.isFromStranger(s.latest) {
		if ofLatest, err = r.machinesOf(s.latest); err != nil {
			return nil, err
		}
	}
	versions := standing.Release{Latest: s.latest.Mark(), Trying: s.latest.state == Unproven}
	if s.good != nil {
		versions.Good = new(s.good.Mark())
	}
	for _, m := range r.machines {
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

// machinesOf returns the machines that a version is for.
func (r *Release) machinesOf(v *Version) (map[*machine]bool, error) {
	if v.unreadable != nil {
		return nil, v.unreadable
	}
	machines, err := v.body.Machines.choose(r.machines)
	set := make(map[*machine]bool, len(machines))
	for _, m := range machines {
		set[m] = true
	}
	return set, err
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
