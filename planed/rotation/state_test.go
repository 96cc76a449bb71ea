package rotation

import (
	"errors"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

var (
	t0    = time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	one   = VersionDigest{1, secret.New("fg_").Digest()}
	two   = VersionDigest{2, secret.New("fg_").Digest()}
	three = VersionDigest{3, secret.New("fg_").Digest()}
)

const flat = time.Minute

// idle is a state with version 1 and no rotation.
func idle(t *testing.T) *State {
	t.Helper()
	s := &State{Kind: wire.MaterialGate}
	if ev, err := s.AdoptLocalValues(one, nil, t0); err != nil || len(ev) != 1 {
		t.Fatalf("AdoptLocalValues(one, nil, t0): got %v, error %v; want 1 entry in ev and no error", ev, err)
	}
	return s
}

// at returns a rotation from version 1 to version 2 in the given step.
func at(t *testing.T, step string, drill bool) *State {
	t.Helper()
	s := idle(t)
	if _, err := s.Start(StartRequest{By: "person:dana", Drill: drill, DrillDuration: time.Hour}, t0); err != nil {
		t.Fatal(err)
	}
	if step == wire.StepWiden {
		return s
	}

	if err := s.RecordNewDigest(two); err != nil {
		t.Fatal(err)
	}

	for s.Run.Step != step {
		if _, ok := s.Advance(Facts{ReplicasAcceptBoth: true, QuietPeriod: flat}, t0.Add(2*flat)); !ok && s.Run.Step == wire.StepProve {
			s.Advance(Facts{QuietPeriod: flat}, t0.Add(4*flat))
		}
	}

	return s
}

// Machines are told about a version only while every plane accepts it.
func TestAcceptedVersionsInEachStep(t *testing.T) { // R26
	for _, test := range []struct {
		step             string
		back             bool
		one, two         bool
		target, retiring int64
	}{
		{"", false, true, false, 1, 0},
		{wire.StepWiden, false, true, false, 1, 0}, // version 2 does not exist yet
		{wire.StepRoll, false, true, true, 2, 1},
		{wire.StepProve, false, true, true, 2, 1},
		{wire.StepNarrow, false, false, true, 2, 1},
		{wire.StepRoll, true, true, true, 1, 2},
		{wire.StepNarrow, true, true, false, 1, 2},
	} {
		s := idle(t)
		switch {
		case test.back && test.step == wire.StepNarrow:
			s = at(t, wire.StepRoll, false)
			s.Abort("person:dana", nil, t0)
			s.Run.Step = wire.StepNarrow
		case test.back:
			s = at(t, wire.StepRoll, false)
			s.Abort("person:dana", nil, t0)
		case test.step != "":
			s = at(t, test.step, false)
		}

		if s.Accepts(1, one.Digest) != test.one || s.Accepts(2, two.Digest) != test.two {
			t.Errorf("%s, back %v: accepts 1: %v, 2: %v", test.step, test.back, s.Accepts(1, one.Digest), s.Accepts(2, two.Digest))
		}
		if s.Accepts(1, two.Digest) || s.Accepts(2, one.Digest) || s.Accepts(3, three.Digest) ||
			s.Accepts(0, secret.Digest{}) || s.Accepts(1, secret.Digest{}) {
			t.Errorf("%s: accepts what it must not", test.step)
		}
		if s.TargetVersion() != test.target || s.RetiringVersion() != test.retiring {
			t.Errorf("%s, back %v: target %d, retiring %d", test.step, test.back, s.TargetVersion(), s.RetiringVersion())
		}
	}
}

func TestAdvanceNarrowsOnlyWithoutStragglers(t *testing.T) { // R26
	late := t0.Add(time.Hour)
	for name, test := range map[string]struct {
		step  string
		facts Facts
		now   time.Time
		want  string
	}{
		"a plane does not accept both":  {wire.StepWiden, Facts{}, late, wire.StepWiden},
		"a straggler":                   {wire.StepRoll, Facts{MachinesBehind: 1, QuietPeriod: flat}, late, wire.StepRoll},
		"none":                          {wire.StepRoll, Facts{QuietPeriod: flat}, late, wire.StepProve},
		"a straggler is back":           {wire.StepProve, Facts{MachinesBehind: 1, QuietPeriod: flat}, late, wire.StepRoll},
		"used recently":                 {wire.StepProve, Facts{QuietPeriod: flat, LastRetiringUseAt: late.Add(-flat)}, late, wire.StepProve},
		"not used for longer":           {wire.StepProve, Facts{QuietPeriod: flat, LastRetiringUseAt: late.Add(-flat - time.Second)}, late, wire.StepNarrow},
		"the store was opened recently": {wire.StepProve, Facts{QuietPeriod: flat, UsesTrackedSince: late.Add(-flat)}, late, wire.StepProve},
		"the step has just begun":       {wire.StepProve, Facts{QuietPeriod: flat}, t0.Add(2 * flat), wire.StepProve},
		"not every plane has proved":    {wire.StepNarrow, Facts{AllErasedOldValue: true}, late, wire.StepNarrow},
		"a straggler while narrowing":   {wire.StepNarrow, Facts{MachinesBehind: 1}, late, wire.StepNarrow},
	} {
		s := at(t, test.step, false)
		s.Advance(test.facts, test.now)
		if s.Run.Step != test.want || !s.Running() {
			t.Errorf("%s: %s, not %s", name, s.Run.Step, test.want)
		}
	}
}

func TestRotationEndsAfterProofAndErasure(t *testing.T) { // R26
	s := at(t, wire.StepNarrow, false)
	now := t0.Add(time.Hour)
	if ev, ok := s.Advance(Facts{AllProvedRefusal: true, AllErasedOldValue: true}, now); !ok || len(ev) != 1 || s.Run.RefusalProvedAt != now || !s.Running() {
		t.Fatalf("Advance: got %v, Run %+v; want one event and a proved rotation that is still running", ev, s.Run)
	}

	if _, ok := s.Advance(Facts{AllProvedRefusal: true}, now); ok {
		t.Fatal("it ended before the retired value was erased")
	}
	if _, ok := s.Advance(Facts{AllErasedOldValue: true}, now); !ok || s.Running() || s.Run.Outcome != wire.RotationDone || s.CurrentVersion != 2 || s.Digest != two.Digest {
		t.Fatalf("Advance: got %+v, want a finished rotation at version 2", s)
	}
	if s.Accepts(1, one.Digest) || !s.Accepts(2, two.Digest) || s.TargetVersion() != 2 || s.RetiringVersion() != 0 {
		t.Fatalf("after the rotation: got %+v, want only version 2 accepted", s)
	}
}

func TestSecondStartJoinsRotation(t *testing.T) { // R26
	s := at(t, wire.StepRoll, false)
	before := *s.Run
	if ev, err := s.Start(StartRequest{By: "person:mo"}, t0.Add(time.Second)); err != nil || len(ev) != 0 || s.Run.StartedBy != "person:dana" || s.Run.Step != before.Step {
		t.Fatalf("Start: got %v, error %v, Run %v; want no events and dana's rotation unchanged", ev, err, s.Run)
	}

	if _, err := s.Start(StartRequest{By: "person:mo", Drill: true}, t0); !errors.Is(err, ErrRunning) {
		t.Fatalf("Start: got %v, want ErrRunning", err)
	}
	if _, err := at(t, wire.StepRoll, true).Start(StartRequest{By: "person:mo"}, t0); !errors.Is(err, ErrDrillRunning) {
		t.Fatalf("Start: got %v, want ErrDrillRunning", err)
	}
	if _, err := (&State{}).Start(StartRequest{}, t0); !errors.Is(err, ErrNoGateToken) {
		t.Fatalf("Start: got %v, want ErrNoGateToken", err)
	}
}

func TestAbortIsRefusedWhileNarrowing(t *testing.T) { // R26
	for _, step := range []string{wire.StepRoll, wire.StepProve} {
		s := at(t, step, false)
		if _, err := s.Abort("person:dana", nil, t0); err != nil || s.Run.Step != wire.StepRoll || !s.Run.RollingBack {
			t.Fatalf(`Abort("person:dana", nil, t0): got error %v, Run %+v; want Run.Step = wire.StepRoll, Run.Back = true and no error`, err, s.Run)
		}
		if ev, err := s.Abort("person:mo", nil, t0); err != nil || len(ev) != 0 {
			t.Fatalf(`Abort("person:mo", nil, t0): got %v, error %v; want empty ev and no error`, ev, err)
		}
	}

	// No machine has the new value yet.
	s := at(t, wire.StepWiden, false)
	if _, err := s.Abort("person:dana", nil, t0); err != nil || s.Run.Step != wire.StepNarrow || s.TargetVersion() != 1 || !s.Accepts(1, one.Digest) {
		t.Fatalf(`Abort("person:dana", nil, t0): got error %v, Run %+v; want narrowing to version 1`, err, s.Run)
	}

	s.Advance(Facts{AllProvedRefusal: true}, t0)
	if s.Advance(Facts{AllErasedOldValue: true}, t0); s.Run.Outcome != wire.RotationAborted || s.CurrentVersion != 1 {
		t.Fatalf("got Run %+v, want Run.Outcome = wire.RotationAborted and CurrentVersion = 1", s.Run)
	}

	// The version number is never used again.
	if s.Start(StartRequest{}, t0); s.Run.ToVersion != 3 {
		t.Fatalf("Run = %+v, want Run.ToVersion = 3", s.Run)
	}
	if _, err := at(t, wire.StepNarrow, false).Abort("person:dana", nil, t0); !errors.Is(err, ErrNarrowing) {
		t.Fatalf(`Abort("person:dana", nil, t0): got %v, want ErrNarrowing`, err)
	}
	if _, err := idle(t).Abort("person:dana", nil, t0); !errors.Is(err, ErrNotRunning) {
		t.Fatalf(`Abort("person:dana", nil, t0): got %v, want ErrNotRunning`, err)
	}
}

func TestDrillGoesBack(t *testing.T) { // R26
	s := at(t, wire.StepRoll, true)
	s.Advance(Facts{MachinesBehind: 2, Stragglers: []string{"m_a", "m_b"}}, t0.Add(59*time.Minute))
	if s.Run.RollingBack {
		t.Fatal("too early")
	}

	if ev, ok := s.Advance(Facts{MachinesBehind: 2, Stragglers: []string{"m_a", "m_b"}}, t0.Add(time.Hour)); !ok ||
		!s.Run.RollingBack || len(s.Run.DrillStragglers) != 2 || s.TargetVersion() != 1 || ev[0].Detail["missed"] != "2" {
		t.Fatalf("Advance: got %+v, want a rollback to version 1 with 2 callers missed", s.Run)
	}
	if !s.HasTargetValue(0) || !s.HasTargetValue(1) || s.HasTargetValue(2) {
		t.Error("only a machine with the drill's value may delay the way back")
	}

	// Even if all machines have the new value, the drill returns to the old value instead of narrowing.
	s = at(t, wire.StepProve, true)
	if _, ok := s.Advance(Facts{QuietPeriod: flat}, t0.Add(10*flat)); !ok || !s.Run.RollingBack || len(s.Run.DrillStragglers) != 0 {
		t.Fatalf("Advance: got %+v, want ok = true, Run.RollingBack = true and empty Run.DrillStragglers", s.Run)
	}

	s.Advance(Facts{QuietPeriod: flat}, t0.Add(10*flat))
	s.Advance(Facts{QuietPeriod: flat}, t0.Add(20*flat))
	s.Advance(Facts{AllProvedRefusal: true}, t0.Add(20*flat))
	if s.Advance(Facts{AllErasedOldValue: true}, t0.Add(20*flat)); s.Run.Outcome != wire.RotationDrilled || s.CurrentVersion != 1 || s.Accepts(2, two.Digest) {
		t.Fatalf("after the drill: got %+v, want only version 1 accepted", s.Run)
	}
}

func TestLeaveExcludesMachinesAndPaths(t *testing.T) { // R26
	s := at(t, wire.StepRoll, false)
	ev, err := s.Exclude("person:dana", []string{"m_a", "m_a", "/v1/enroll"}, t0)
	if err != nil || len(ev) != 2 || !s.IsExcluded("m_a") || !s.IsExcluded("/v1/enroll") || s.IsExcluded("m_b") {
		t.Fatalf("Exclude: got %v, error %v; want two events, with only m_a and /v1/enroll excluded", ev, err)
	}

	if ev, err := s.Exclude("person:dana", []string{"m_a"}, t0); err != nil || len(ev) != 0 {
		t.Fatalf("Exclude: got %v, error %v; want empty ev and no error", ev, err)
	}
	if _, err := s.Exclude("person:dana", make([]string, 0), t0); err != nil {
		t.Fatal(err)
	}

	many := make([]string, MaxListed)
	for i := range many {
		many[i] = string(rune('a'+i%26)) + formatInt(int64(i))
	}

	if _, err := s.Exclude("person:dana", many, t0); !errors.Is(err, ErrTooManyExcluded) {
		t.Fatalf(`Leave("person:dana", many, t0): got %v, want ErrTooMany`, err)
	}

	s.Run.Step = wire.StepNarrow
	if _, err := s.Exclude("person:dana", []string{"m_c"}, t0); !errors.Is(err, ErrNarrowing) {
		t.Fatalf("Exclude: got %v, want ErrNarrowing", err)
	}

	if _, err := idle(t).Exclude("person:dana", []string{"m_c"}, t0); !errors.Is(err, ErrNotRunning) {
		t.Fatalf("Exclude: got %v, want ErrNotRunning", err)
	}
}

// A retired value stays refused if an old deployment restores it. A new value that
// a person installs by hand takes effect at once.
func TestAdoptRefusesRetiredVersions(t *testing.T) { // R26
	done := func() *State {
		s := at(t, wire.StepNarrow, false)
		s.Advance(Facts{AllProvedRefusal: true}, t0)
		s.Advance(Facts{AllErasedOldValue: true}, t0)
		return s
	}

	other := VersionDigest{2, three.Digest}
	for name, test := range map[string]struct {
		s         *State
		primary   VersionDigest
		secondary *VersionDigest
		retired   bool
		version   int64
		running   bool
	}{
		"as it is":                            {done(), two, nil, false, 2, false},
		"the retired one is back":             {done(), one, nil, true, 2, false},
		"the retired one as secondary":        {done(), two, &one, true, 2, false},
		"another value of the number":         {done(), other, nil, true, 2, false},
		"a new one by hand":                   {done(), three, nil, false, 3, false},
		"a new one as secondary":              {done(), two, &three, false, 2, false},
		"a new one by hand during a rotation": {at(t, wire.StepRoll, false), three, nil, false, 3, false},
		"both during a rotation":              {at(t, wire.StepRoll, false), one, &two, false, 1, true},
		"swapped during a rotation":           {at(t, wire.StepRoll, false), two, &one, false, 1, true},
		"only the old one, not made yet":      {at(t, wire.StepWiden, false), one, nil, false, 1, true},
		"only the new one during a rotation":  {at(t, wire.StepRoll, false), two, nil, false, 2, false},
		"only the old one during a rotation":  {at(t, wire.StepRoll, false), one, nil, false, 1, false},
		"only the new one while it narrows":   {at(t, wire.StepNarrow, false), two, nil, false, 1, true}, // the engine ends the rotation
		"only the old one while it narrows":   {at(t, wire.StepNarrow, false), one, nil, true, 1, true},
		"a third one during a rotation":       {at(t, wire.StepRoll, false), one, &three, true, 1, true},
	} {
		_, err := test.s.AdoptLocalValues(test.primary, test.secondary, t0)
		_, ok := errors.AsType[*RetiredError](err)
		if ok != test.retired || (err != nil) != test.retired {
			t.Errorf("%s: AdoptLocalValues: got %v, want an error only for a retired version", name, err)
		}
		if test.s.CurrentVersion != test.version || test.s.Running() != test.running {
			t.Errorf("%s: version %d, running %v", name, test.s.CurrentVersion, test.s.Running())
		}
	}
}

// A person can also rotate the gate token by hand, with the primary and the
// secondary file.
func TestAdoptFollowsManualRotation(t *testing.T) { // R26
	s := idle(t)
	by := func(primary VersionDigest, secondary *VersionDigest) {
		t.Helper()
		if _, err := s.AdoptLocalValues(primary, secondary, t0); err != nil {
			t.Fatal(err)
		}
	}

	by(one, &two)
	if !s.Accepts(1, one.Digest) || !s.Accepts(2, two.Digest) || s.TargetVersion() != 1 || s.RetiringVersion() != 0 {
		t.Fatalf("state: got %+v, want both versions accepted, with 1 as the target", s)
	}

	by(two, &one)
	if !s.Accepts(1, one.Digest) || s.TargetVersion() != 2 || s.RetiringVersion() != 1 {
		t.Fatalf("state: got %+v, want version 1 accepted but retiring, with 2 as the target", s)
	}

	// The engine can finish a manual rotation.
	c := s.Clone()
	if _, err := c.Start(StartRequest{}, t0); err != nil || c.Run.FromVersion != 1 || c.Run.ToVersion != 2 || c.Run.ToDigest != two.Digest {
		t.Fatalf("Start: got Run %+v, error %v; want a rotation from 1 to the adopted version 2", c.Run, err)
	}

	by(two, nil)
	if s.Accepts(1, one.Digest) || s.RetiringVersion() != 0 {
		t.Fatalf("state: got %+v, want version 1 gone and nothing retiring", s)
	}

	if _, err := s.AdoptLocalValues(two, &one, t0); err == nil {
		t.Fatal("a manually retired value is accepted again")
	}
}

func TestMadeAcceptsOneValue(t *testing.T) {
	s := at(t, wire.StepWiden, false)
	if err := s.RecordNewDigest(VersionDigest{9, three.Digest}); err != nil || !s.Run.ToDigest.IsZero() {
		t.Fatal("the value of another rotation was accepted", err)
	}

	if err := s.RecordNewDigest(two); err != nil {
		t.Fatal(err)
	}
	if err := s.RecordNewDigest(two); err != nil {
		t.Fatal(err)
	}
	if err := s.RecordNewDigest(VersionDigest{2, three.Digest}); err == nil {
		t.Fatal("a second value was accepted")
	}
}
