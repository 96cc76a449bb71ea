package planner

import (
	"cmp"
	"errors"
	"slices"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/release/history"
)

// Summary is the state of one release, as fleet release ls --json prints it.
type Summary struct {
	Name string `json:"name"`
	// Latest is the version that was published last. Good is the latest good one, and For has its machines.
	Latest *VersionSummary   `json:"latest"`
	Good   *VersionSummary   `json:"good"`
	For    history.Selection `json:"for"`
	// Rings has the versions that machines should have, the latest first. A machine counts for the first one that selects it.
	Rings []Ring `json:"rings"`
	// UnselectedCounts counts the machines that keep a lost version, and are in no ring.
	UnselectedCounts Counts `json:"-"`
	// BackTo is the version to which fleet release back would return. It is empty if that command would refuse.
	BackTo string `json:"back_to,omitempty"`
	// RollbackArgs holds the arguments of the fleet release back command that helps the first machine with RemedyBack. It
	// is nil if no rollback is possible.
	RollbackArgs []string `json:"-"`
	// LostRollback is set if the depot lost a rollback, which a member should repeat.
	LostRollback *LostRollback `json:"-"`
	// MachinesWithLostEntry names the machines whose next version must be published with --each, because the depot lost their
	// per-machine files.
	MachinesWithLostEntry []string `json:"-"`
	// OutdatedMachines names the machines for which a sync would cancel an order, or remove the release.
	OutdatedMachines []string `json:"-"`
	// HaltedVersions lists the versions whose orders the plane is holding, because their health check fails on every machine
	// that has them.
	HaltedVersions []HaltedVersion `json:"-"`
	// Ambiguities lists the names that could mean either of two machines.
	Ambiguities []Ambiguity `json:"-"`
	// UnsentRevisions lists the versions that were stored, but whose batch never reached the plane.
	UnsentRevisions []UnsentRevision `json:"-"`
	// Problem says why fleet cannot create orders for the release, such as a gap or a held version.
	Problem      *wire.ErrorDetail `json:"problem,omitempty"`
	ProblemSteps []remedy.Step     `json:"-"`
	// HeldReason says why a version in force is held. It is set even if Problem reports something else.
	HeldReason string           `json:"-"`
	Counts     Counts           `json:"counts"`
	Machines   []MachineSummary `json:"machines"`
}

// Ring is a version with the machines that should have it.
type Ring struct {
	VersionSummary
	Counts Counts `json:"counts"`
	// HasOpenOrders means that a machine has an open order for this version.
	HasOpenOrders bool `json:"-"`
}

// VersionSummary describes a version.
type VersionSummary struct {
	Version  string             `json:"version"`
	Number   int64              `json:"number"`
	SignedAt wire.Time          `json:"signed_at"`
	SignedBy string             `json:"signed_by"`
	State    string             `json:"state"` // Good, Unproven, Failed, Cancelled or Undecided
	Batch    string             `json:"batch"` // as PERSON:ID; empty if the plane does not have it
	For      *history.Selection `json:"for,omitempty"`
	Promoted bool               `json:"promoted,omitempty"` // the other fields describe a promotion of the version
}

// Counts counts the machines of a release by their states.
type Counts struct {
	Current   int `json:"current"`
	Behind    int `json:"behind"`
	Failed    int `json:"failed"`
	Unhealthy int `json:"unhealthy"`
	Ahead     int `json:"ahead"`
	Frozen    int `json:"frozen,omitempty"`
}

func (c *Counts) add(state string) {
	switch state {
	case releasestate.Current:
		c.Current++
	case releasestate.Behind:
		c.Behind++
	case releasestate.Failed:
		c.Failed++
	case releasestate.Unhealthy:
		c.Unhealthy++
	case releasestate.Ahead:
		c.Ahead++
	case releasestate.Frozen:
		c.Frozen++
	}
}

// MachineSummary is the state of one machine in a release.
type MachineSummary struct {
	ID       string `json:"id"`
	Name     string `json:"name"`
	Presence string `json:"presence"`
	State    string `json:"state"`   // see package releasestate
	Version  string `json:"version"` // empty if it has none
	Target   string `json:"target"`  // the version that it should have; empty if no good version selects it
	// Order is the ID of the machine's pending or failed order. Why explains the machine's state to the user.
	Order    string `json:"order,omitempty"`
	OnItsWay bool   `json:"on_its_way"`
	Why      string `json:"why,omitempty"`
	// CheckStopped means that the machine no longer runs the version's health check. It then counts as unhealthy.
	CheckStopped bool `json:"check_stopped,omitempty"`
	// Lost means that the depot has lost the machine's version. The machine keeps it until a later version selects it.
	Lost bool `json:"lost,omitempty"`
	// MayLackPromotion means that the depot may have lost the promotion that gave the machine its version.
	MayLackPromotion bool `json:"-"`
	// Remedy names the command that would fix the machine, as one of the Remedy constants. It is empty if the machine
	// is fine, or if only a new version would help.
	Remedy string `json:"remedy,omitempty"`
	// ForeignEntry is set if the machine still has the per-machine file for a name or KEY=VALUE label that it no longer
	// has. It holds that name or label.
	ForeignEntry string `json:"foreign_entry,omitempty"`
	// SyncObstacle says why Remedy would fail. Only Diagnose sets it.
	SyncObstacle *fault.Error `json:"-"`
	// FailsCheck means that the health check of the installed version is failing, whatever State says.
	FailsCheck bool `json:"-"`
	// OrderAwaitingWindow is the machine's pending order, if it is waiting for its window.
	OrderAwaitingWindow *wire.OrderRecord `json:"-"`
	// Rollback is the command that rolls back the version whose health check fails on the machine. It is nil if the check
	// passes, or no rollback is possible.
	Rollback *RollbackHint `json:"-"`
	wire.MachineRef
}

// Values of MachineSummary.Remedy.
const (
	RemedySync   = "sync"   // fleet release sync
	RemedyFailed = "failed" // fleet release sync --failed
	RemedyAgain  = "again"  // fleet release sync --again
	RemedyEach   = "each"   // fleet release sync --again --each
	RemedyBack   = "back"   // fleet release back
)

// MachinesBehind returns the names of the machines that are missing their good version, and have no pending order.
func (s Summary) MachinesBehind() (names []string) {
	for _, m := range s.Machines {
		if m.Target != "" && m.State == releasestate.Behind && !m.OnItsWay {
			names = append(names, m.Name)
		}
	}
	return names
}

// Summarize describes a release. It returns an error only if this workstation cannot read the release.
func Summarize(r *history.Release) (Summary, error) {
	problem := cmp.Or(r.CheckComplete(), CheckNotAllLost(r))
	sum := Summary{Name: r.Name, Rings: []Ring{}, Machines: []MachineSummary{}}
	if r.Exists() {
		err := addRings(r, &sum)
		if errors.Is(err, history.ErrNoTeamKey) {
			return sum, err
		}
		problem = cmp.Or(problem, err)
	}

	for _, m := range machinesOnLostVersions(r) {
		described := describeLostVersionMachine(r, m)
		sum.Counts.add(described.State)
		sum.UnselectedCounts.add(described.State)
		sum.Machines = append(sum.Machines, described)
	}

	if problem != nil {
		sum.setProblem(problem)
	}

	return sum, nil
}

func (s *Summary) setProblem(err error) {
	s.Problem = new(ErrorDetailOf(err))
	s.ProblemSteps = fault.Of(err).Steps()
}

// addRings adds the release's versions, rings and machines to a summary. If it returns a problem, such as a held
// version, it has still filled in as much as it could.
func addRings(r *history.Release, sum *Summary) (problem error) {
	machines, err := MachineStates(r)
	if err != nil {
		return err
	}

	sum.Latest = describeVersion(r, r.Latest())
	sum.Good = describeVersion(r, r.LastGood())
	if selection := cmp.Or(sum.Good, sum.Latest).For; selection != nil {
		sum.For = *selection
	}

	if back, err := ChooseRollback(r, nil); err == nil {
		sum.BackTo = back.To.Version
	}

	sum.LostRollback = findLostRollback(r, machines)
	p := New(r, SyncRequest{})
	sum.OutdatedMachines = p.outdatedMachines()
	sum.HaltedVersions = findHalts(r)
	for _, a := range findAmbiguities(r) {
		a.Steps = resolutionSteps(r, a)
		sum.Ambiguities = append(sum.Ambiguities, a)
	}

	sum.UnsentRevisions = findUnsent(r, machines)
	counts := map[*history.Revision]*Counts{}
	for _, v := range r.VersionsInForce() {
		counts[v] = new(Counts)
	}

	backHints := map[*history.Revision]*RollbackHint{}
	for _, m := range machines {
		ring := cmp.Or(m.Target, m.Latest)
		if counts[ring] == nil {
			counts[ring] = new(Counts)
		}

		problem = cmp.Or(problem, r.CheckNoLaterGap(ring))
		counts[ring].add(m.DisplayState())
		sum.Counts.add(m.DisplayState())
		described := m.describe()
		described.Remedy = p.remedyFor(m)
		described.MayLackPromotion = mayLackPromotion(r, m)
		if m.RunsLostVersion && needsLostEach(r, m.Machine, m.Target) && !described.OnItsWay {
			sum.MachinesWithLostEntry = append(sum.MachinesWithLostEntry, m.DisplayName())
		}

		if m.failsCheckAtTarget() {
			if _, known := backHints[ring]; !known {
				backHints[ring] = rollbackHintFor(r, ring)
			}
			described.Rollback = backHints[ring]
		} else if m.RunsLostVersion && m.State == releasestate.Unhealthy {
			described.Rollback = rollbackHintFromLost(r, m.Machine)
		}

		sum.Machines = append(sum.Machines, described)
	}

	if i := slices.IndexFunc(sum.Machines, func(m MachineSummary) bool { return m.Remedy == RemedyBack }); i >= 0 {
		sum.RollbackArgs = rollbackArgs(r, sum.Machines[i].Name)
		if sum.BackTo != "" && sum.Latest.State != history.Good && sum.Latest.State != history.Unproven && sum.Machines[i].State == releasestate.Failed {
			sum.RollbackArgs = []string{r.Name} // one command for all machines of the bad version
		}
	}

	for _, v := range r.Candidates() {
		if counts[v] != nil {
			awaited := slices.ContainsFunc(r.Machines, func(m *history.Machine) bool { return releasestate.IsOrderOpen(m.OrderFor(v)) })
			sum.Rings = append(sum.Rings, Ring{*describeVersion(r, v), *counts[v], awaited})
			err := r.CheckUsable(v)
			code := fault.CodeOf(err)
			if (code == history.CodeHeld || code == history.CodeUndecided) && *counts[v] == (Counts{}) && v != r.Latest() {
				continue // later versions have all its machines, so it blocks nothing
			}
			if code == history.CodeHeld {
				sum.HeldReason = cmp.Or(sum.HeldReason, err.Error())
			}
		}

		if counts[v] != nil || (v == r.Latest() && v.State == history.Unproven) {
			problem = cmp.Or(problem, r.CheckUsable(v))
		}
	}

	return problem
}

// remedyFor returns MachineSummary.Remedy. It runs the same code as a sync, so that fleet never suggests a sync that
// would do nothing.
func (p *Planner) remedyFor(m MachineState) string {
	r := p.release
	decisions := p.Decide(m.Machine)
	getsOrder := len(decisions) > 0 && decisions[0].Version != nil // a machine whose order must be cancelled first is in Summary.OutdatedMachines
	switch {
	case !getsOrder && (releasestate.IsOrderOpen(m.OpenOrFailedOrder) || m.DisplayState() == releasestate.Frozen):
		return ""
	case hasLostEntry(r, m):
		return RemedyEach
	case getsOrder:
		return RemedySync
	case len(p.withRetryFailed().ordersFor(m)) > 0:
		return RemedyFailed
	case m.State == releasestate.Current, m.State == releasestate.Behind, m.Target == nil, m.RunsLostVersion && m.State != releasestate.Failed:
		return ""
	case m.State == releasestate.Ahead && m.InstalledVersion.Version == m.Target.Version: // a former pilot that has gone back
		return ""
	case m.State == releasestate.Unhealthy && r.HasRings && m.Report.SupportsRings:
		return RemedyAgain
	case m.State == releasestate.Unhealthy:
		return ""
	}

	return RemedyBack
}

// rollbackArgs returns the arguments with which fleet release back works for this machine, or nil.
func rollbackArgs(r *history.Release, machine string) []string {
	if _, err := ChooseRollback(r, &history.Selection{Names: []string{machine}}); err == nil {
		return []string{r.Name, machine}
	}
	if _, err := ChooseRollback(r, nil); err == nil && !r.HasRings {
		return []string{r.Name}
	}
	return nil
}

func (s MachineState) describe() MachineSummary {
	sum := MachineSummary{
		ID:       s.ID,
		Name:     s.DisplayName(),
		Presence: s.Report.Presence,
		State:    s.DisplayState(),
		Version:  s.InstalledVersion.Version,
		OnItsWay: releasestate.IsOrderOpen(s.OpenOrFailedOrder),
		Why:      s.explain(),
	}

	sum.Lost = s.RunsLostVersion
	sum.FailsCheck = s.failsCheck()
	next := s.OpenOrFailedOrder
	if repair := s.ReinstallOrder(s.InstalledVersion.Name); releasestate.IsOrderOpen(repair) {
		next = repair
	}
	if releasestate.IsOrderOpen(next) && slices.Contains(next.WaitsFor, wire.OrderOutsideWindow) {
		sum.OrderAwaitingWindow = next
	}

	sum.CheckStopped = s.InstalledVersion.HealthCheckStopped
	sum.MachineRef = wire.NewMachineRef(s.ID, s.Name)
	if s.Target != nil && s.Target.State == history.Good {
		sum.Target = s.Target.Version
	}
	if s.OpenOrFailedOrder != nil {
		sum.Order = s.OpenOrFailedOrder.ID
	}

	return sum
}

func describeVersion(r *history.Release, v *history.Revision) *VersionSummary {
	if v == nil {
		return nil
	}

	sum := &VersionSummary{
		Version:  v.Version,
		Number:   v.Mark().Number,
		SignedAt: wire.Time{Time: v.Mark().SignedAt()},
		SignedBy: r.Rights.PersonOf(v.Signer),
		State:    v.State,
	}

	sum.Promoted = v.Promotes != 0
	if v.Content != nil {
		sum.For = new(v.Selection())
	}
	if v.Batch != nil {
		sum.Batch = wire.ActorName(v.Batch.Actor, v.Batch.Submitter) + ":" + v.BatchID()
	}

	return sum
}

// Concerns is what needs attention in a team's releases.
type Concerns struct {
	// Behind has, by release, the machines that lack its good version and have no order on its way.
	Behind map[string][]string `json:"behind,omitempty"`
	// Stopped names the releases for which fleet cannot create orders. See Summary.Problem.
	Stopped []string `json:"stopped,omitempty"`
	// Error says why the releases could not be read.
	Error string `json:"error,omitempty"`
}

// ConcernsOf condenses the results of release.ListIfAny. It returns nil if nothing needs attention.
func ConcernsOf(list []Summary, err error) *Concerns {
	if err != nil {
		return &Concerns{Error: fault.Of(err).Msg}
	}

	found := &Concerns{Behind: map[string][]string{}}
	for _, r := range list {
		if r.Problem != nil {
			found.Stopped = append(found.Stopped, r.Name)
		} else if names := r.MachinesBehind(); names != nil {
			found.Behind[r.Name] = names
		}
	}

	if len(found.Behind)+len(found.Stopped) == 0 {
		return nil
	}

	return found
}
