package release

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/standing"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch"
)

// Summary is the state of one release, as fleet release ls --json prints it.
type Summary struct {
	Name string `json:"name"`
	// Latest is the version that was published last. Good is the latest good one, and For has its machines.
	Latest *VersionSummary `json:"latest"`
	Good   *VersionSummary `json:"good"`
	For    Selection       `json:"for"`
	// Rings has the versions that machines should have, the latest first. A machine counts for the first one that selects it.
	Rings []Ring `json:"rings"`
	// Unselected counts the machines that keep a lost version, and are in no ring.
	Unselected Counts `json:"-"`
	// BackTo is the version to which fleet release back would return. It is empty if that command would refuse.
	BackTo string `json:"back_to,omitempty"`
	// BackArgs has the arguments of fleet release back for the first machine with RemedyBack. It is nil if there is no rollback.
	BackArgs []string `json:"-"`
	// LostBack is nil unless a member should repeat a fleet release back.
	LostBack *LostBack `json:"-"`
	// LostEach names the machines whose next version needs --each, because the depot has lost the first such files.
	LostEach []string `json:"-"`
	// Problem says why no member signs orders for the release.
	Problem      *wire.ErrorDetail `json:"problem,omitempty"`
	ProblemSteps []remedy.Step     `json:"-"`
	// Held says why a version in force is held, also if Problem is another one.
	Held     string           `json:"-"`
	Counts   Counts           `json:"counts"`
	Machines []MachineSummary `json:"machines"`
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
	Version  string     `json:"version"`
	Number   int64      `json:"number"`
	SignedAt wire.Time  `json:"signed_at"`
	SignedBy string     `json:"signed_by"`
	State    string     `json:"state"` // Good, Unproven, Failed, Cancelled or Undecided
	Batch    string     `json:"batch"` // as PERSON:ID; empty if the plane does not have it
	For      *Selection `json:"for,omitempty"`
	Promoted bool       `json:"promoted,omitempty"` // the other fields describe a promotion of the version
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
	case standing.Current:
		c.Current++
	case standing.Behind:
		c.Behind++
	case standing.Failed:
		c.Failed++
	case standing.Unhealthy:
		c.Unhealthy++
	case standing.Ahead:
		c.Ahead++
	case standing.Frozen:
		c.Frozen++
	}
}

// MachineSummary is the state of one machine in a release.
type MachineSummary struct {
	ID       string `json:"id"`
	Name     string `json:"name"`
	Presence string `json:"presence"`
	State    string `json:"state"`   // see package standing
	Version  string `json:"version"` // empty if it has none
	Target   string `json:"target"`  // the version that it should have; empty if no good version selects it
	// Order is the ID of the order that is on its way or has failed. Why describes it for a person.
	Order    string `json:"order,omitempty"`
	OnItsWay bool   `json:"on_its_way"`
	Why      string `json:"why,omitempty"`
	// CheckStopped means that the machine no longer runs the version's check. It then counts as unhealthy.
	CheckStopped bool `json:"check_stopped,omitempty"`
	// Lost means that the depot has lost the machine's version. The machine keeps it until a later version selects it.
	Lost bool `json:"lost,omitempty"`
	// MayLackPromotion means that the depot may have lost the promotion that gave the machine its version.
	MayLackPromotion bool `json:"-"`
	// Remedy is one of the constants below, or empty if the machine needs none or only a new version helps.
	Remedy string `json:"remedy,omitempty"`
	// Obstacle is why that remedy would fail. Only Book.Diagnose sets it.
	Obstacle *fault.Error `json:"-"`
	// FailsCheck means that the check of the machine's version fails, whatever its state is.
	FailsCheck bool `json:"-"`
	// Windowed is the order that is on its way, if that waits for its window.
	Windowed *wire.OrderRecord `json:"-"`
	// Back takes back the version whose check fails on the machine. It is nil without such a version or a rollback.
	Back *BackHint `json:"-"`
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

// Lacking returns the names of the machines that are behind a good version, with no order on its way.
func (s Summary) Lacking() (names []string) {
	for _, m := range s.Machines {
		if m.Target != "" && m.State == standing.Behind && !m.OnItsWay {
			names = append(names, m.Name)
		}
	}
	return names
}

// List describes the releases that were read.
func (b *Book) List() ([]Summary, error) {
	list := []Summary{}
	for _, r := range b.releases {
		problem := cmp.Or(r.checkComplete(), r.checkNotAllLost())
		if err := r.CheckExists(); err != nil && problem == nil {
			if b.named {
				return nil, err
			}
			continue
		}
		sum := Summary{Name: r.Name, Rings: []Ring{}, Machines: []MachineSummary{}}
		if r.exists() {
			err := r.summarize(&sum)
			if errors.Is(err, errNoTeamKey) {
				return nil, err
			}
			problem = cmp.Or(problem, err)
		}
		for _, m := range r.keepersOfLost() {
			described := r.describeKeeper(m)
			sum.Counts.add(described.State)
			sum.Unselected.add(described.State)
			sum.Machines = append(sum.Machines, described)
		}
		if f := fault.Of(problem); f != nil {
			sum.Problem = &wire.ErrorDetail{Code: f.Code, Message: f.Msg, Hint: f.Hint}
			sum.ProblemSteps = f.Steps()
		}
		list = append(list, sum)
	}
	return list, nil
}

// summarize fills in as much as it can, also for a release that is held.
func (r *Release) summarize(sum *Summary) (problem error) {
	machines, err := r.survey()
	if err != nil {
		return err
	}
	sum.Latest = r.describe(r.latest())
	sum.Good = r.describe(r.lastGood())
	if selection := cmp.Or(sum.Good, sum.Latest).For; selection != nil {
		sum.For = *selection
	}
	if back, err := r.ChooseRollback(nil); err == nil {
		sum.BackTo = back.To.Version
	}
	sum.LostBack = r.findLostBack(machines)
	counts := map[*Revision]*Counts{}
	for _, v := range r.inForce() {
		counts[v] = new(Counts)
	}
	backHints := map[*Revision]*BackHint{}
	for _, m := range machines {
		ring := cmp.Or(m.target, m.latest)
		if counts[ring] == nil {
			counts[ring] = new(Counts)
		}
		problem = cmp.Or(problem, r.checkAfterGaps(ring))
		counts[ring].add(m.shownState())
		sum.Counts.add(m.shownState())
		described := m.describe()
		described.Remedy = r.remedyFor(m)
		described.MayLackPromotion = r.mayLackPromotion(m)
		if m.lost && r.needsLostEach(m.machine, m.target) && !described.OnItsWay {
			sum.LostEach = append(sum.LostEach, m.label())
		}
		if m.failsAtTarget() {
			if _, known := backHints[ring]; !known {
				backHints[ring] = r.hintBack(ring)
			}
			described.Back = backHints[ring]
		} else if m.lost && m.State == standing.Unhealthy {
			described.Back = r.hintBackFromLost(m.machine)
		}
		sum.Machines = append(sum.Machines, described)
	}
	if i := slices.IndexFunc(sum.Machines, func(m MachineSummary) bool { return m.Remedy == RemedyBack }); i >= 0 {
		sum.BackArgs = r.rollbackArgs(sum.Machines[i].Name)
		if sum.BackTo != "" && sum.Latest.State != Good && sum.Latest.State != Unproven && sum.Machines[i].State == standing.Failed {
			sum.BackArgs = []string{r.Name} // one command for all machines of the bad version
		}
	}
	for _, v := range r.candidates() {
		if counts[v] != nil {
			awaited := slices.ContainsFunc(r.machines, func(m *machine) bool { return standing.IsOpen(m.orderFor(v)) })
			sum.Rings = append(sum.Rings, Ring{*r.describe(v), *counts[v], awaited})
			err := r.checkUsable(v)
			code := fault.CodeOf(err)
			if (code == CodeHeld || code == CodeUndecided) && *counts[v] == (Counts{}) && v != r.latest() {
				continue // later versions have all its machines, so it blocks nothing
			}
			if code == CodeHeld {
				sum.Held = cmp.Or(sum.Held, err.Error())
			}
		}
		if counts[v] != nil || v == r.latest() && v.state == Unproven {
			problem = cmp.Or(problem, r.checkUsable(v))
		}
	}
	return problem
}

// remedyFor asks the code that plans a sync, so that a hint names only a command that does something.
func (r *Release) remedyFor(m machineState) string {
	switch {
	case standing.IsOpen(m.Order), m.shownState() == standing.Frozen:
		return ""
	case r.hasLostEntry(m):
		return RemedyEach
	case len(r.needsOf(m, Sync{})) > 0:
		return RemedySync
	case len(r.needsOf(m, Sync{Failed: true})) > 0:
		return RemedyFailed
	case m.State == standing.Current, m.State == standing.Behind, m.target == nil, m.lost && m.State != standing.Failed:
		return ""
	case m.State == standing.Ahead && m.has.Version == m.target.Version: // a former pilot that has gone back
		return ""
	case m.State == standing.Unhealthy && r.rings && m.report.Rings:
		return RemedyAgain
	case m.State == standing.Unhealthy:
		return ""
	}
	return RemedyBack
}

// rollbackArgs returns the arguments with which fleet release back works for this machine, or nil.
func (r *Release) rollbackArgs(machine string) []string {
	if _, err := r.ChooseRollback(&Selection{Names: []string{machine}}); err == nil {
		return []string{r.Name, machine}
	}
	if _, err := r.ChooseRollback(nil); err == nil && !r.rings {
		return []string{r.Name}
	}
	return nil
}

func (s machineState) describe() MachineSummary {
	sum := MachineSummary{ID: s.ID, Name: s.label(), Presence: s.report.Presence, State: s.shownState(), Version: s.has.Version, OnItsWay: standing.IsOpen(s.Order), Why: s.why()}
	sum.Lost = s.lost
	sum.FailsCheck = s.failsCheck()
	next := s.Order
	if repair := s.repeatOf(s.has.Name); standing.IsOpen(repair) {
		next = repair
	}
	if standing.IsOpen(next) && slices.Contains(next.WaitsFor, wire.OrderOutsideWindow) {
		sum.Windowed = next
	}
	sum.CheckStopped = s.has.CheckStopped
	sum.MachineRef = wire.RefTo(s.ID, s.Name)
	if s.target != nil && s.target.state == Good {
		sum.Target = s.target.Version
	}
	if s.Order != nil {
		sum.Order = s.Order.ID
	}
	return sum
}

func (r *Release) describe(v *Revision) *VersionSummary {
	if v == nil {
		return nil
	}
	sum := &VersionSummary{Version: v.Version, Number: v.Mark().Number, SignedAt: wire.Time{Time: v.Mark().Time()}, SignedBy: r.rights.personOf(v.signer), State: v.state}
	sum.Promoted = v.Promotes != 0
	if v.body != nil {
		sum.For = new(v.Selection())
	}
	if v.batch != nil {
		sum.Batch = wire.ActorName(v.batch.Actor, v.batch.Submitter) + ":" + v.batchID()
	}
	return sum
}

// Concerns is what needs attention in a team's releases.
type Concerns struct {
	// Behind has, by release, the machines that lack its good version and have no order on its way.
	Behind map[string][]string `json:"behind,omitempty"`
	// Stopped has the releases for which no member signs orders.
	Stopped []string `json:"stopped,omitempty"`
	// Error says why the releases could not be read.
	Error string `json:"error,omitempty"`
}

// ListIfAny is Book.Diagnose for all releases. It returns nothing if the person has no releases or may not read them.
func ListIfAny(ctx context.Context, client *batch.Client) (list []Summary, err error) {
	b, err := OpenIfAny(ctx, client)
	if b != nil {
		list, err = b.Diagnose(ctx)
	}
	if errors.Is(err, errNoTeamKey) {
		return nil, nil
	}
	return list, err
}

// ConcernsOf sums up a result of ListIfAny. It returns nil if all fields would be empty.
func ConcernsOf(list []Summary, err error) *Concerns {
	if err != nil {
		return &Concerns{Error: fault.Of(err).Msg}
	}
	found := &Concerns{Behind: map[string][]string{}}
	for _, r := range list {
		if r.Problem != nil {
			found.Stopped = append(found.Stopped, r.Name)
		} else if names := r.Lacking(); names != nil {
			found.Behind[r.Name] = names
		}
	}
	if len(found.Behind)+len(found.Stopped) == 0 {
		return nil
	}
	return found
}
