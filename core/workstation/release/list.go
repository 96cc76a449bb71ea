package release

import (
	"cmp"
	"context"
	"errors"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/standing"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch"
)

// Summary is the state of one release, as fleet release ls --json prints it.
type Summary struct {
	Name string `json:"name"`
	// Latest is the version that was published last. Good is the one that machines get if they return or come later.
	Latest *VersionSummary `json:"latest"`
	Good   *VersionSummary `json:"good"`
	For    Selection       `json:"for"`
	// Problem says why no member signs orders for the release.
	Problem  *wire.ErrorDetail `json:"problem,omitempty"`
	Counts   Counts            `json:"counts"`
	Machines []MachineSummary  `json:"machines"`
}

// VersionSummary describes a version.
type VersionSummary struct {
	Version  string    `json:"version"`
	Number   int64     `json:"number"`
	SignedAt wire.Time `json:"signed_at"`
	SignedBy string    `json:"signed_by"`
	State    string    `json:"state"` // Good, Unproven, Failed or Cancelled
	Batch    string    `json:"batch"` // as PERSON:ID; empty if the plane does not have it
}

// Counts counts the machines of a release by their states.
type Counts struct {
	Current   int `json:"current"`
	Behind    int `json:"behind"`
	Failed    int `json:"failed"`
	Unhealthy int `json:"unhealthy"`
}

// MachineSummary is the state of one machine in a release.
type MachineSummary struct {
	ID       string `json:"id"`
	Name     string `json:"name"`
	Presence string `json:"presence"`
	State    string `json:"state"`   // see package standing
	Version  string `json:"version"` // empty if it has none
	// Order is the ID of the order that is on its way or has failed. Why describes it for a person.
	Order    string `json:"order,omitempty"`
	OnItsWay bool   `json:"on_its_way"`
	Why      string `json:"why,omitempty"`
	wire.MachineRef
}

// Lacking returns the names of the machines that are behind a good version, with no order on its way.
func (s Summary) Lacking() (names []string) {
	for _, m := range s.Machines {
		if s.Good != nil && m.State == standing.Behind && !m.OnItsWay {
			names = append(names, m.Name)
		}
	}
	return names
}

// List describes the releases that were read.
func (b *Book) List() ([]Summary, error) {
	if err := b.checkNamed(); err != nil {
		return nil, err
	}
	list := []Summary{}
	for _, r := range b.releases {
		if r.CheckExists() != nil {
			continue
		}
		sum := Summary{Name: r.Name, Machines: []MachineSummary{}}
		problem := r.checkComplete()
		if r.exists() {
			err := r.summarize(&sum)
			if err != nil && fault.Of(err).Code != CodeHeld {
				return nil, err
			}
			problem = cmp.Or(problem, err)
		}
		if f := fault.Of(problem); f != nil {
			sum.Problem = &wire.ErrorDetail{Code: f.Code, Message: f.Msg, Hint: f.Hint}
		}
		list = append(list, sum)
	}
	return list, nil
}

// summarize fills in as much as it can, also for a release that is held.
func (r *Release) summarize(sum *Summary) error {
	s, err := r.survey()
	if err != nil {
		return err
	}
	sum.Latest = r.describe(s.latest)
	sum.Good = r.describe(s.good)
	sum.For = s.target().body.Machines
	counts := map[string]*int{standing.Current: &sum.Counts.Current, standing.Behind: &sum.Counts.Behind, standing.Failed: &sum.Counts.Failed,
		standing.Unhealthy: &sum.Counts.Unhealthy}
	for _, m := range s.machines {
		*counts[m.State]++
		one := MachineSummary{ID: m.ID, Name: m.label(), Presence: m.report.Presence, State: m.State, Version: m.has.Version, OnItsWay: standing.IsOpen(m.Order), Why: m.why()}
		one.MachineRef = wire.RefTo(m.ID, m.Name)
		if m.Order != nil {
			one.Order = m.Order.ID
		}
		sum.Machines = append(sum.Machines, one)
	}
	if err := r.checkCatchingUp(s); err != nil || s.latest.state != Unproven {
		return err
	}
	return r.checkNotHeld(s.latest)
}

func (r *Release) describe(v *Version) *VersionSummary {
	if v == nil {
		return nil
	}
	sum := &VersionSummary{Version: v.Version, Number: v.Number, SignedAt: wire.Time{Time: v.Mark().Time()}, SignedBy: r.rights.personOf(v.signer), State: v.state}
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

// ConcernsOf returns nil if nothing needs attention, or if the person has no releases or may not read them.
func ConcernsOf(ctx context.Context, client *batch.Client) *Concerns {
	var list []Summary
	b, err := OpenIfAny(ctx, client)
	if b != nil {
		list, err = b.List()
	}
	if err != nil && !errors.Is(err, errNoTeamKey) {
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
