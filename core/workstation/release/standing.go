package release

import (
	"cmp"
	"errors"
	"fmt"

	"fleet.example/fleet/core/protocol/standing"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/view"
)

// machineState is the state of one machine in one release.
type machineState struct {
	*machine
	standing.Machine
	assignment
	has  wire.MachineRelease
	lost bool // see Release.keepsLost
}

// survey compares the machines with a release that has a version. It leaves out those that the release is not for.
func (r *Release) survey() (machines []machineState, _ error) {
	all := r.candidates()
	if v := find(all, func(v *Revision) bool { return errors.Is(v.unreadable, errNoTeamKey) }); v != nil {
		return nil, v.unreadable
	}
	noGood := find(all, isGood) == nil
	for _, m := range r.machines {
		a := all.assign(m)
		if a.latest == nil {
			continue
		}
		isTried := a.latest.state == Unproven || noGood
		if a.target != nil || isTried && (r.rings || a.latest == r.latest()) || r.rings && m.has(r.Name).Number != 0 {
			machines = append(machines, r.stateOf(m, a))
		}
	}
	return machines, nil
}

func (r *Release) stateOf(m *machine, a assignment) machineState {
	a = r.pin(m, a)
	has := m.has(r.Name)
	versions := standing.Release{Latest: a.latest.Mark(), Trying: a.latest.state == Unproven}
	if a.target != nil {
		versions.Good = new(a.target.Mark())
	}
	lost := r.keepsLost(m, a.target)
	if lost {
		versions.Good = &has.ReleaseMark
		if has.Number > versions.Latest.Number {
			versions.Latest = has.ReleaseMark
		}
	}
	s := machineState{m, versions.Of(has, m.report.Orders), a, has, lost}
	if m.isFrozen(r.Name) {
		s.Lacks, s.Renew = false, false
	}
	installed := r.revision(has.Number)
	repeat := m.repeatOf(r.Name)
	switch {
	case s.State == standing.Ahead && installed != nil && (installed.state == Failed || installed.state == Cancelled):
		s.State = standing.Failed
	case lost && s.State == standing.Current:
		s.State = standing.Ahead
	case !s.isUpToDate():
	case standing.IsOpen(repeat):
		s.Order = repeat
	case standing.HasFailed(repeat):
		s.State = standing.Failed
		s.Order = repeat
	}
	if s.isUpToDate() && r.lacksEntry(m) {
		s.State = standing.Behind
	}
	return s
}

func (s machineState) isUpToDate() bool {
	return s.State == standing.Current || s.State == standing.Unhealthy
}

// lacksTriedVersion reports whether the machine's latest version is unproven, and has neither reached it nor failed on it.
func (s machineState) lacksTriedVersion() bool {
	return s.latest.state == Unproven && s.lacks(s.latest) && !standing.HasFailed(s.orderFor(s.latest))
}

// installed returns the version that the machine has and should have, or nil.
func (s machineState) installed() *Revision {
	switch {
	case s.target != nil && s.has.Number == s.target.Mark().Number:
		return s.target
	case s.latest.state == Unproven && s.has.Number == s.latest.Mark().Number:
		return s.latest
	}
	return nil
}

// why explains a state in a few words.
func (s machineState) why() string {
	switch {
	case s.Order != nil && s.Order.Code == "" && s.Order.Exit != nil:
		return fmt.Sprintf("%s ended with exit code %d", view.Clean(s.Order.Release.Version), *s.Order.Exit)
	case s.Order != nil:
		return view.Clean(s.Order.Release.Version) + " " + view.OrderState(*s.Order)
	case s.shownState() == standing.Frozen:
		return ""
	case s.State == standing.Failed:
		return "has " + view.Clean(s.has.Version) + ", which is not good"
	case s.lost && !s.has.CheckStopped:
		return "keeps a version that the depot has lost"
	case s.State == standing.Ahead:
		return "should have " + cmp.Or(s.target, s.latest).Version
	case s.has.CheckStopped:
		return "its check has stopped"
	case s.State == standing.Behind && s.installed() != nil:
		return "lacks its new entry"
	case s.State == standing.Behind:
		return "no order on its way"
	}
	return ""
}
