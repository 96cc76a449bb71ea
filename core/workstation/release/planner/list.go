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
	Name string `json:"name"` // the release's name
	// Latest is the version that was published last. LatestGood is the latest good one, and SelectionForLatestGood has
	// its machines. A version is null if there is none.
	Latest                 *VersionSummary   `json:"latest"`
	LatestGood             *VersionSummary   `json:"good"`
	SelectionForLatestGood history.Selection `json:"for"`
	// Rings has the versions that machines should have, the latest first. A machine counts for the first one that selects it.
	Rings []Ring `json:"rings"`
	// RinglessLostVersionCounts counts the machines that keep a lost version, and are in no ring.
	RinglessLostVersionCounts Counts `json:"-"`
	// RollBackTo is the version to which fleet release back would return. It is empty if that command would refuse.
	RollBackTo string `json:"back_to,omitempty"`
	// RollbackArgs holds the arguments of the fleet release back command that helps the first machine with RemedyBack. It
	// is nil if no rollback is possible.
	RollbackArgs []string `json:"-"`
	// LostRollback is set if the depot lost a rollback, which a member should repeat.
	LostRollback *LostRollback `json:"-"`
	// MachinesWithLostEntry names the machines whose next version must be published with --each, because the depot lost their
	// per-machine files.
	MachinesWithLostEntry []string `json:"-"`
	// MachinesToCancelOrRemove names the machines for which a sync would cancel an order, or remove the release.
	MachinesToCancelOrRemove []string `json:"-"`
	// HaltedVersions lists the versions whose orders the plane is holding, because their health check fails on every machine
	// that has them.
	HaltedVersions []HaltedVersion `json:"-"`
	// Ambiguities lists the names that could mean either of two machines.
	Ambiguities []Ambiguity `json:"-"`
	// UnsentRevisions lists the versions that were stored, but whose batch never reached the plane.
	UnsentRevisions []UnsentRevision `json:"-"`
	// BlockingProblem says why fleet cannot create orders for the release, such as a gap or a held version. It is absent
	// if fleet can.
	BlockingProblem *wire.ErrorDetail `json:"problem,omitempty"`
	ProblemSteps    []remedy.Step     `json:"-"`
	// HeldReason says why a version in force is held. It is set even if BlockingProblem reports something else.
	HeldReason string           `json:"-"`
	Counts     Counts           `json:"counts"`
	Machines   []MachineSummary `json:"machines"` // the state of each machine
}

// Ring is a version with the machines that should have it.
type Ring struct {
	VersionSummary
	Counts Counts `json:"counts"`
	// IsStalled means that the version is unproven, that a machine is known to lack it, and that none has an order for it.
	IsStalled bool `json:"-"`
}

// VersionSummary describes a version.
type VersionSummary struct {
	Version      string             `json:"version"`            // the version's name
	Number       int64              `json:"number"`             // the version's position in the release's history
	SignedAt     wire.Time          `json:"signed_at"`          // when the version was signed
	SignedBy     string             `json:"signed_by"`          // who signed the version
	State        string             `json:"state"`              // one of "good", "unproven", "failed", "cancelled" and "undecided"
	Batch        string             `json:"batch"`              // as PERSON:ID; empty if the plane does not have it
	PublishedFor *history.Selection `json:"for,omitempty"`      // the machines it was published for; absent if fleet cannot read that
	Promoted     bool               `json:"promoted,omitempty"` // the other fields describe a promotion of the version
}

// Counts counts the machines of a release by their states.
type Counts struct {
	Current   int `json:"current"`          // the number of machines that have their version
	Behind    int `json:"behind"`           // the number of machines that still need it
	Failed    int `json:"failed"`           // the number of machines on which it failed
	Unhealthy int `json:"unhealthy"`        // the number of machines whose health check fails
	Ahead     int `json:"ahead"`            // the number of machines with a later version
	Frozen    int `json:"frozen,omitempty"` // the number of machines that a freeze holds back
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
	ID               string `json:"id"`       // the machine's ID
	Name             string `json:"name"`     // the machine's name
	Presence         string `json:"presence"` // whether the machine checks in, as in wire.Machine.Presence
	State            string `json:"state"`    // one of "current", "behind", "ahead", "failed", "unhealthy" and "frozen"
	InstalledVersion string `json:"version"`  // empty if it has none
	TargetVersion    string `json:"target"`   // the version that it should have; empty if no good version selects it
	// OpenOrFailedOrder is the ID of the machine's pending or failed order. Why explains the machine's state to the user.
	OpenOrFailedOrder string `json:"order,omitempty"`
	OrderOnItsWay     bool   `json:"on_its_way"` // true if the machine has a pending order
	Why               string `json:"why,omitempty"`
	// HealthCheckStopped means that the machine no longer runs the version's health check. It then counts as unhealthy.
	HealthCheckStopped bool `json:"check_stopped,omitempty"`
	// RunsLostVersion means that the depot has lost the machine's version. The machine keeps it until a later version selects it.
	RunsLostVersion bool `json:"lost,omitempty"`
	// PromotionMayBeLost means that the depot may have lost the promotion that gave the machine its version.
	PromotionMayBeLost bool `json:"-"`
	// RemedyKind names the command that would fix the machine. It is empty if the machine
	// is fine, or if only a new version would help.
	RemedyKind string `json:"remedy,omitempty"`
	// ForeignEntryName is set if the machine still has the per-machine file for a name or KEY=VALUE label that it no longer
	// has. It holds that name or label.
	ForeignEntryName string `json:"foreign_entry,omitempty"`
	// SyncObstacle says why the command in RemedyKind would fail. Only AddSyncObstacles sets it.
	SyncObstacle *fault.Error `json:"-"`
	// FailsHealthCheck means that the health check of the installed version is failing, whatever State says.
	FailsHealthCheck bool `json:"-"`
	// HasUnknownVersions means that State is only a guess; see history.Machine.HasUnknownVersions.
	HasUnknownVersions bool `json:"-"`
	// OrderAwaitingWindow is the machine's pending order, if it is waiting for its window.
	OrderAwaitingWindow *wire.OrderRecord `json:"-"`
	// RollbackHint is the command that rolls back the version whose health check fails on the machine. It is nil if the check
	// passes, or no rollback is possible.
	RollbackHint *RollbackHint `json:"-"`
	wire.MachineRef
}

// Values of MachineSummary.RemedyKind.
const (
	RemedySync   = "sync"   // fleet release sync
	RemedyFailed = "failed" // fleet release sync --failed
	RemedyAgain  = "again"  // fleet release sync --again
	RemedyEach   = "each"   // fleet release sync --again --each
	RemedyBack   = "back"   // fleet release back
)

// MachinesBehindWithoutOrder returns the names of the machines that are missing their good version, and have no pending order.
func (s Summary) MachinesBehindWithoutOrder() (names []string) {
	for _, m := range s.Machines {
		isBehind := m.TargetVersion != "" && m.State == releasestate.Behind
		if isBehind && !m.OrderOnItsWay && !m.HasUnknownVersions {
			names = append(names, m.Name)
		}
	}
	return names
}

// Summarize describes a release. It returns an error only if this workstation cannot read the release.
func Summarize(r *history.Release) (Summary, error) {
	problem := cmp.Or(r.CheckNoBlockingGap(), CheckNotAllLost(r))
	sum := Summary{Name: r.Name, Rings: []Ring{}, Machines: []MachineSummary{}}
	if r.Exists() {
		err := fillSummary(r, &sum)
		if errors.Is(err, history.ErrNoTeamKey) {
			return sum, err
		}
		if problem == nil {
			problem = err
		}
	}

	for _, m := range ringlessOnLostVersions(r) {
		described := summarizeLostVersionMachine(r, m)
		sum.Counts.add(described.State)
		sum.RinglessLostVersionCounts.add(described.State)
		sum.Machines = append(sum.Machines, described)
	}

	if problem != nil {
		sum.setProblem(problem)
	}

	return sum, nil
}

func (s *Summary) setProblem(err error) {
	s.BlockingProblem = new(ErrorDetailOf(err))
	s.ProblemSteps = fault.Of(err).Steps()
}

// fillSummary adds the release's versions, rings and machines to a summary. If it returns a problem, such as a held
// version, it has still filled in as much as it could.
func fillSummary(r *history.Release, sum *Summary) (problem error) {
	machines, err := MachineStates(r)
	if err != nil {
		return err
	}

	sum.Latest = summarizeVersion(r, r.LatestVersionChange())
	sum.LatestGood = summarizeVersion(r, r.LastGood())
	if selection := cmp.Or(sum.LatestGood, sum.Latest).PublishedFor; selection != nil {
		sum.SelectionForLatestGood = *selection
	}

	if back, err := ChooseRollback(r, nil); err == nil {
		sum.RollBackTo = back.To.Version
	}

	sum.LostRollback = findLostRollback(r, machines)
	p := New(r, SyncRequest{})
	sum.MachinesToCancelOrRemove = p.machinesToCancelOrRemove()
	sum.HaltedVersions = findHaltedVersions(r)
	for _, a := range findAmbiguities(r) {
		a.ResolutionSteps = resolutionSteps(r, a)
		sum.Ambiguities = append(sum.Ambiguities, a)
	}

	sum.UnsentRevisions = findUnsentRevisions(r, machines)
	counts := map[*history.Revision]*Counts{}
	for _, v := range r.VersionsInForce() {
		counts[v] = new(Counts)
	}

	isLacked := map[*history.Revision]bool{}
	backHints := map[*history.Revision]*RollbackHint{}
	for _, m := range machines {
		ring := cmp.Or(m.Target, m.LatestSelecting)
		if counts[ring] == nil {
			counts[ring] = new(Counts)
		}

		if gapErr := r.CheckNoLaterGap(ring); problem == nil {
			problem = gapErr
		}
		counts[ring].add(m.DisplayState())
		lacksIt := m.DisplayState() == releasestate.Behind && !m.HasUnknownVersions()
		isLacked[ring] = isLacked[ring] || lacksIt
		sum.Counts.add(m.DisplayState())
		described := m.summary()
		described.RemedyKind = p.remedyFor(m)
		described.HasUnknownVersions = m.HasUnknownVersions()
		described.PromotionMayBeLost = promotionMayBeLost(r, m)
		if m.RunsLostVersion && wouldLackLostEntry(r, m.Machine, m.Target) && !described.OrderOnItsWay {
			sum.MachinesWithLostEntry = append(sum.MachinesWithLostEntry, m.DisplayName())
		}

		if m.isUnhealthyAtTarget() {
			if _, known := backHints[ring]; !known {
				backHints[ring] = rollbackHintFor(r, ring)
			}
			described.RollbackHint = backHints[ring]
		} else if m.RunsLostVersion && m.State == releasestate.Unhealthy {
			described.RollbackHint = rollbackHintFromLost(r, m.Machine)
		}

		sum.Machines = append(sum.Machines, described)
	}

	if i := slices.IndexFunc(sum.Machines, func(m MachineSummary) bool { return m.RemedyKind == RemedyBack }); i >= 0 {
		sum.RollbackArgs = rollbackArgs(r, sum.Machines[i].Name)
		isLatestBad := sum.RollBackTo != "" && sum.Latest.State != history.Good && sum.Latest.State != history.Unproven
		if isLatestBad && sum.Machines[i].State == releasestate.Failed {
			sum.RollbackArgs = []string{r.Name} // one command for all machines of the bad version
		}
	}

	for _, v := range r.AssignableVersions() {
		if counts[v] != nil {
			awaited := slices.ContainsFunc(r.TeamMachines, func(m *history.Machine) bool { return releasestate.IsOrderOpen(m.LatestOrderFor(v)) })
			isStalled := v.State == history.Unproven && isLacked[v] && !awaited
			sum.Rings = append(sum.Rings, Ring{*summarizeVersion(r, v), *counts[v], isStalled})
			err := r.CheckNotHeldOrUndecided(v)
			code := fault.CodeOf(err)
			isInDoubt := code == history.CodeHeld || code == history.CodeUndecided
			if isInDoubt && *counts[v] == (Counts{}) && v != r.LatestVersionChange() {
				continue // later versions have all its machines, so it blocks nothing
			}
			if code == history.CodeHeld {
				sum.HeldReason = cmp.Or(sum.HeldReason, err.Error())
			}
		}

		isRollingOut := v == r.LatestVersionChange() && v.State == history.Unproven
		if counts[v] != nil || isRollingOut {
			if holdErr := r.CheckNotHeldOrUndecided(v); problem == nil {
				problem = holdErr
			}
		}
	}

	return problem
}

// remedyFor returns MachineSummary.RemedyKind. It runs the same code as a sync, so that fleet never suggests a sync that
// would do nothing.
func (p *Planner) remedyFor(m MachineState) string {
	r := p.release
	decisions := p.Decide(m.Machine)
	getsOrder := len(decisions) > 0 && decisions[0].Version != nil // a machine whose order must be cancelled first is in Summary.MachinesToCancelOrRemove
	mustWait := releasestate.IsOrderOpen(m.OpenOrFailedOrder) || m.DisplayState() == releasestate.Frozen
	switch {
	case !getsOrder && mustWait:
		return ""
	case hasLostEntry(r, m):
		return RemedyEach
	case getsOrder:
		return RemedySync
	case len(p.withRetryFailed().missingOrders(m)) > 0:
		return RemedyFailed
	case m.State == releasestate.Current, m.State == releasestate.Behind, m.Target == nil, m.RunsLostVersion && m.State != releasestate.Failed:
		return ""
	case m.State == releasestate.Ahead && m.InstalledVersion.Version == m.Target.Version: // a former pilot that has gone back
		return ""
	case m.State == releasestate.Unhealthy:
		return RemedyAgain
	}

	return RemedyBack
}

// rollbackArgs returns the arguments with which fleet release back works for this machine, or nil.
func rollbackArgs(r *history.Release, machine string) []string {
	if _, err := ChooseRollback(r, &history.Selection{Names: []string{machine}}); err == nil {
		return []string{r.Name, machine}
	}
	return nil
}

func (s MachineState) summary() MachineSummary {
	sum := MachineSummary{
		ID:               s.ID,
		Name:             s.DisplayName(),
		Presence:         s.Report.Presence,
		State:            s.DisplayState(),
		InstalledVersion: s.InstalledVersion.Version,
		OrderOnItsWay:    releasestate.IsOrderOpen(s.OpenOrFailedOrder),
		Why:              s.explain(),
	}

	sum.RunsLostVersion = s.RunsLostVersion
	sum.FailsHealthCheck = s.failsHealthCheck()
	next := s.OpenOrFailedOrder
	if repair := s.OpenOrFailedReinstall(s.InstalledVersion.Name); releasestate.IsOrderOpen(repair) {
		next = repair
	}
	if releasestate.IsOrderOpen(next) && slices.Contains(next.WaitsFor, wire.OrderOutsideWindow) {
		sum.OrderAwaitingWindow = next
	}

	sum.HealthCheckStopped = s.InstalledVersion.HealthCheckStopped
	sum.MachineRef = wire.NewMachineRef(s.ID, s.Name)
	if s.Target != nil && s.Target.State == history.Good {
		sum.TargetVersion = s.Target.Version
	}
	if s.OpenOrFailedOrder != nil {
		sum.OpenOrFailedOrder = s.OpenOrFailedOrder.ID
	}

	return sum
}

func summarizeVersion(r *history.Release, v *history.Revision) *VersionSummary {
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

	sum.Promoted = v.PromotesNumber != 0
	if v.OpenedBody != nil {
		sum.PublishedFor = new(v.Selection())
	}
	if v.Batch != nil {
		sum.Batch = wire.ActorName(v.Batch.Actor, v.Batch.Submitter) + ":" + v.BatchID()
	}

	return sum
}

// Concerns is what needs attention in a team's releases.
type Concerns struct {
	// MachinesBehindByRelease has, by release, the machines that lack its good version and have no order on its way.
	MachinesBehindByRelease map[string][]string `json:"behind,omitempty"`
	// StoppedReleases names the releases for which fleet cannot create orders. See Summary.BlockingProblem.
	StoppedReleases []string `json:"stopped,omitempty"`
	// ReadError says why the releases could not be read.
	ReadError string `json:"error,omitempty"`
}

// ConcernsOf condenses the results of release.ListIfAny. It returns nil if nothing needs attention.
func ConcernsOf(list []Summary, err error) *Concerns {
	if err != nil {
		return &Concerns{ReadError: fault.Of(err).Msg}
	}

	found := &Concerns{MachinesBehindByRelease: map[string][]string{}}
	for _, r := range list {
		if r.BlockingProblem != nil {
			found.StoppedReleases = append(found.StoppedReleases, r.Name)
		} else if names := r.MachinesBehindWithoutOrder(); names != nil {
			found.MachinesBehindByRelease[r.Name] = names
		}
	}

	if len(found.MachinesBehindByRelease)+len(found.StoppedReleases) == 0 {
		return nil
	}

	return found
}
