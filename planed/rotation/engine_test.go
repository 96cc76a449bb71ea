package rotation

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/audit"
)

// shared is a store that several planes use.
type shared struct {
	state    State
	tally    Tally
	callers  []RetiringPathUsage
	replicas map[string]ReplicaReport
	since    time.Time
}

func (s *shared) RotationState(context.Context, string) (State, error) { return s.state.Clone(), nil }

func (s *shared) UpdateRotation(_ context.Context, _ string, _ secret.Digest, f func(*State) ([]audit.Event, error)) (State, error) {
	c := s.state.Clone()
	if _, err := f(&c); err != nil {
		return State{}, err
	}
	s.state = c
	return c.Clone(), nil
}

func (s *shared) TallyMachinesByVersion(context.Context, string, func(int64) bool, []string) (Tally, error) {
	return s.tally, nil
}
func (s *shared) RetiringUsesByPath(context.Context, string) ([]RetiringPathUsage, error) {
	return s.callers, nil
}
func (s *shared) UsesTrackedSince() time.Time { return s.since }
func (s *shared) MachinesBehind(context.Context, string, func(int64) bool, int) ([]string, error) {
	return []string{"m_a"}, nil
}

func (s *shared) SaveReplicaReport(_ context.Context, r ReplicaReport) error {
	s.replicas[r.ReplicaID] = r
	return nil
}

func (s *shared) ReplicaReports(_ context.Context, _ string, since time.Time) (out []ReplicaReport, err error) {
	for _, r := range s.replicas {
		if !r.At.Before(since) {
			out = append(out, r)
		}
	}
	return out, nil
}

// held simulates the values on the host of one plane.
type held struct {
	all      []VersionDigest
	accepts  []int64
	makes    *VersionDigest // the value that PrepareVersion creates; if nil, it fails
	proves   error
	erasures int
}

func (h *held) ReadLocalValues() (VersionDigest, *VersionDigest, func(), error) {
	if len(h.all) > 1 {
		return h.all[0], &h.all[1], func() {}, nil
	}
	return h.all[0], nil, func() {}, nil
}

func (h *held) PrepareVersion(version int64) (VersionDigest, error) {
	for _, x := range h.all {
		if x.Version == version {
			return x, nil
		}
	}
	if h.makes == nil {
		return VersionDigest{}, errors.New("read-only file system")
	}
	h.all = append(h.all, *h.makes)
	return *h.makes, nil
}

func (h *held) ActivateVersions(s State) []int64 {
	h.accepts = nil
	for _, x := range h.all {
		if s.Accepts(x.Version, x.Digest) {
			h.accepts = append(h.accepts, x.Version)
		}
	}
	return h.accepts
}

func (h *held) VerifyRefused(context.Context, int64) error { return h.proves }

func (h *held) EraseAllExcept(keep int64) error {
	h.erasures++
	for _, x := range h.all {
		if x.Version == keep {
			h.all = []VersionDigest{x}
		}
	}
	return nil
}

func (h *held) HoldsOnlyVersion(v int64) bool { return len(h.all) == 1 && h.all[0].Version == v }

func replica(t *testing.T, st *shared, id string, h *held, now *time.Time) *Engine {
	t.Helper()
	e := &Engine{
		SettingKind: wire.MaterialGate,
		Store:       st,
		Material:    h,
		ReplicaID:   id,
		QuietPeriod: func() time.Duration { return flat },
		Log:         hclog.NewNullLogger(),
		Now:         func() time.Time { return *now },
	}

	e.Init()
	if err := e.ReloadFromFiles(t.Context()); err != nil {
		t.Fatal(err)
	}

	return e
}

// The step roll begins only when both planes accept the new value, and the old value is erased only when both refuse
// it. A plane that has not reported recently is ignored.
func TestRotationWaitsForEveryReplica(t *testing.T) { // R26
	now := t0
	st := &shared{replicas: map[string]ReplicaReport{}, since: t0.Add(-time.Hour)}
	a, b := &held{all: []VersionDigest{one}, makes: &two}, &held{all: []VersionDigest{one}}
	ea, eb := replica(t, st, "a", a, &now), replica(t, st, "b", b, &now)
	both := func() {
		eb.RunPass(t.Context())
		ea.RunPass(t.Context())
		eb.RunPass(t.Context())
	}

	both()
	if _, err := ea.UpdateState(t.Context(), secret.Digest{}, func(s *State) ([]audit.Event, error) { return s.Start(StartRequest{By: "person:dana"}, now) }); err != nil {
		t.Fatal(err)
	}

	both()
	if s := st.state.Run; s.Step != wire.StepWiden || s.ToDigest != two.Digest {
		t.Fatalf("it rolls, but b does not accept the new value: %+v", s)
	}

	b.all = append(b.all, two) // a person copies the new value to the host of b
	if err := eb.ReloadFromFiles(t.Context()); err != nil {
		t.Fatal(err)
	}

	st.tally = Tally{Total: 1, Behind: 1}
	both()
	if st.state.Run.Step != wire.StepRoll {
		t.Fatalf("st.state.Run = %+v, want st.state.Run.Step = wire.StepRoll", st.state.Run)
	}

	st.tally = Tally{Total: 1, OnTargetVersion: 1}
	both()
	b.proves = errors.New("version 1 is still accepted")
	for range 8 { // both planes keep reporting
		now = now.Add(flat / 6)
		both()
	}

	if s := st.state.Run; s.Step != wire.StepNarrow || !s.RefusalProvedAt.IsZero() || a.erasures != 0 || len(a.accepts) != 1 || eb.LastPassError() == "" {
		t.Fatalf("%+v, %d erasures, %v, %q", s, a.erasures, a.accepts, eb.LastPassError())
	}

	b.proves = nil
	both()
	both()
	if st.state.Running() || st.state.CurrentVersion != 2 || !a.HoldsOnlyVersion(2) || !b.HoldsOnlyVersion(2) {
		t.Fatalf("rotation: got st.state.Run %+v, %+v, %+v; want it finished, with only version 2 on both replicas", st.state.Run, a, b)
	}

	// A plane that no longer runs does not block the next rotation.
	now = now.Add(time.Hour)
	a.makes = &three
	ea.UpdateState(t.Context(), secret.Digest{}, func(s *State) ([]audit.Event, error) { return s.Start(StartRequest{By: "person:dana"}, now) })
	if ea.RunPass(t.Context()); st.state.Run.Step == wire.StepWiden {
		t.Fatalf("got st.state.Run %+v, %q; want st.state.Run.Step other than wire.StepWiden", st.state.Run, ea.LastPassError())
	}
}

// The engine reports that the new value cannot be written, and continues as soon as
// writing works.
func TestRotationContinuesWhenValueCanBeWritten(t *testing.T) { // R26
	now := t0
	st := &shared{replicas: map[string]ReplicaReport{}, since: t0}
	h := &held{all: []VersionDigest{one}}
	e := replica(t, st, "a", h, &now)
	e.UpdateState(t.Context(), secret.Digest{}, func(s *State) ([]audit.Event, error) { return s.Start(StartRequest{By: "person:dana"}, now) })
	if !e.RunPass(t.Context()) || st.state.Run.Step != wire.StepWiden || e.LastPassError() == "" || len(h.accepts) != 1 {
		t.Fatalf("rotation: got st.state.Run %+v, %q; want it held at the widen step with a problem", st.state.Run, e.LastPassError())
	}

	h.makes = &two
	if e.RunPass(t.Context()); st.state.Run.Step == wire.StepWiden || e.LastPassError() != "" {
		t.Fatalf("rotation: got st.state.Run %+v, %q; want it past the widen step without a problem", st.state.Run, e.LastPassError())
	}
}

func TestDrillReportsUnknownCallers(t *testing.T) { // R26
	now := t0
	st := &shared{replicas: map[string]ReplicaReport{}, since: t0}
	e := replica(t, st, "a", &held{all: []VersionDigest{one}, makes: &two}, &now)
	e.UpdateState(t.Context(), secret.Digest{}, func(s *State) ([]audit.Event, error) {
		return s.Start(StartRequest{By: "token:cron", Drill: true, DrillDuration: time.Minute}, now)
	})

	st.tally = Tally{Total: 1, Behind: 1}
	e.RunPass(t.Context())
	now = now.Add(time.Minute)
	st.callers = []RetiringPathUsage{{Path: wire.PathEnroll, Uses: 1, LastUseAt: now.Add(-time.Second)}, {Path: wire.PathCheckIn, Uses: 1, LastUseAt: now.Add(-time.Hour)}}
	e.RunPass(t.Context())
	if r := st.state.Run; !r.RollingBack || len(r.DrillStragglers) != 2 || r.DrillStragglers[0] != "m_a" || r.DrillStragglers[1] != wire.PathEnroll {
		t.Fatalf("drill: got %+v, want a rollback that names m_a and the enrollment route", r)
	}
}
