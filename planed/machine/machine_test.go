package machine

import (
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

var t0 = time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)

func newRow(t *testing.T) (*Row, secret.Digest) {
	t.Helper()
	d := secret.New("fm_").Digest()
	r, ev := New(wire.NewMachineID(), Admission{By: Requester{AuditActor: "person:dana", Person: "dana"}, Installation: secret.New("").Digest(), CredentialDigest: d}, t0)
	if len(ev) != 1 || ev[0].Action != "machine.admit" {
		t.Fatalf(`New: got %v, want 1 entry and ev[0].Action = "machine.admit"`, ev)
	}
	return r, d
}

// hear sends a check-in with a unique digest of its body.
func hear(t *testing.T, r *Row, d secret.Digest, seq uint64, at time.Time, b wire.CheckBody) CheckInOutcome {
	t.Helper()
	return r.RecordCheckIn(CheckIn{Presented: Bearer(d), Header: wire.CheckInHeader{AgentRunID: "a", Seq: seq}, BodyDigest: [16]byte{byte(seq), 1}, At: at}, &b)
}

func body(said string, blockers ...wire.Blocker) wire.CheckBody {
	return wire.CheckBody{Lifecycle: wire.Lifecycle{State: said}, Readiness: &wire.CheckReadiness{Blockers: blockers}}
}

func TestSilenceIsLongerForLongerIntervals(t *testing.T) { // R9
	for _, c := range []struct {
		p    Policy
		want time.Duration
	}{
		{Policy{ConfiguredInterval: 30 * time.Second}, 2 * time.Minute},
		{Policy{ConfiguredInterval: 50 * time.Second}, 2 * time.Minute},
		{Policy{ConfiguredInterval: 5 * time.Minute}, 10*time.Minute + 20*time.Second},
		{Policy{ConfiguredInterval: time.Second, TestMinInterval: time.Second}, 12 * time.Second},
		{Policy{ConfiguredInterval: time.Second, TestMinInterval: time.Second, TestMinAbsenceTimeout: time.Minute}, time.Minute},
		{Policy{ConfiguredInterval: time.Second, TestMinInterval: time.Second, TestMinAbsenceTimeout: time.Second}, 4 * time.Second},
		{Policy{ConfiguredInterval: 30 * time.Second, TestMinInterval: time.Second}, 62 * time.Second},
	} {
		if got := c.p.AbsenceTimeout(); got != c.want {
			t.Errorf("%+v: %s, want %s", c.p, got, c.want)
		}
	}
}

func TestOutageOfPlaneMakesNoMachineAbsent(t *testing.T) { // R9, R19
	p := Policy{ConfiguredInterval: 30 * time.Second}
	alive := t0.Add(time.Hour)
	opened := alive.Add(time.Hour) // an outage of one hour
	e := Epoch{StoreOpenedAt: opened, DowntimeStartedAt: alive}
	for _, c := range []struct {
		name string
		last time.Time
		now  time.Time
		want string
	}{
		{"never", time.Time{}, opened, wire.Never},
		{"was present", alive.Add(-time.Minute), opened.Add(time.Second), wire.Present},
		{"was present, stayed silent", alive.Add(-time.Minute), opened.Add(121 * time.Second), wire.Absent},
		{"was absent before", alive.Add(-3 * time.Minute), opened.Add(time.Second), wire.Absent},
		{"checked since", opened.Add(time.Minute), opened.Add(3 * time.Minute), wire.Present},
		{"checked since, silent", opened.Add(time.Minute), opened.Add(3*time.Minute + time.Second), wire.Absent},
	} {
		if got, _ := p.Presence(c.last, c.now, e); got != c.want {
			t.Errorf("%s: %s, want %s", c.name, got, c.want)
		}
	}

	if got, _ := p.Presence(t0, t0.Add(3*time.Minute), Epoch{StoreOpenedAt: t0.Add(-time.Hour)}); got != wire.Absent {
		t.Error("a new store must not make a machine present:", got)
	}
}

func TestLifecycleIsStoppedOnlyAfterCheckInThatSaysSo(t *testing.T) { // R12
	p, e := Policy{ConfiguredInterval: 30 * time.Second}, Epoch{StoreOpenedAt: t0.Add(-time.Hour)}
	r, d := newRow(t)
	state := func(now time.Time) string { return r.View(p, e, now).Lifecycle.State }
	if got := state(t0); got != wire.LifecycleNever {
		t.Errorf("state(t0): got %v, want wire.LifecycleNever", got)
	}

	hear(t, r, d, 1, t0, body(wire.ReportedRunning))
	if got := state(t0.Add(time.Minute)); got != wire.LifecycleRunning {
		t.Errorf("state: got %v, want wire.LifecycleRunning", got)
	}

	v := r.View(p, e, t0.Add(time.Hour))
	if v.Lifecycle.State != wire.LifecycleUnknown || *v.Lifecycle.LastSaidState != wire.ReportedRunning ||
		!v.Lifecycle.Since.Equal(t0.Add(2*time.Minute)) || v.Presence != wire.Absent {
		t.Errorf("View: got %+v, want an unknown state for an absent machine that last reported running", v.Lifecycle)
	}

	stop := body(wire.ReportedStopping)
	reason := wire.ReasonUpdate
	stop.Lifecycle.StopReason = &reason
	hear(t, r, d, 2, t0.Add(time.Hour), stop)
	for _, now := range []time.Time{t0.Add(time.Hour), t0.Add(48 * time.Hour)} {
		if v := r.View(p, e, now); v.Lifecycle.State != wire.LifecycleStopped || *v.Lifecycle.Reason != "update" || v.Accepting {
			t.Errorf(`View: got %+v, want Lifecycle.State = wire.LifecycleStopped, *v.Lifecycle.Reason = "update" and Accepting = false`, v.Lifecycle)
		}
	}

	hear(t, r, d, 3, t0.Add(49*time.Hour), body(wire.ReportedRunning))
	if got := state(t0.Add(49 * time.Hour)); got != wire.LifecycleRunning {
		t.Errorf("state: got %v, want wire.LifecycleRunning", got)
	}

	odd := "whatever\x1b[2J"
	stop.Lifecycle.StopReason = &odd
	hear(t, r, d, 4, t0.Add(50*time.Hour), stop)
	if r.Reported.StopReason != wire.ReasonSignal {
		t.Errorf("Reported.StopReason = %v, want wire.ReasonSignal", r.Reported.StopReason)
	}
}

func TestCheckInWithoutReadinessKeepsBlockers(t *testing.T) { // R15
	p, e := Policy{ConfiguredInterval: 30 * time.Second}, Epoch{StoreOpenedAt: t0}
	r, d := newRow(t)
	hear(t, r, d, 1, t0, wire.CheckBody{Lifecycle: wire.Lifecycle{State: wire.ReportedRunning}})
	if v := r.View(p, e, t0); v.Readiness.State != wire.ReadinessUnknown || v.Accepting {
		t.Errorf("View(p, e, t0): got %+v, want Readiness.State = wire.ReadinessUnknown and Accepting = false", v.Readiness)
	}

	hear(t, r, d, 2, t0.Add(time.Second), body(wire.ReportedRunning, wire.Blocker{Code: "disk_floor"}, wire.Blocker{Code: "clock_skew", Severity: "warn"}))
	hear(t, r, d, 3, t0.Add(2*time.Second), wire.CheckBody{Lifecycle: wire.Lifecycle{State: wire.ReportedRunning}})
	if v := r.View(p, e, t0.Add(3*time.Second)); v.Readiness.State != wire.Blocked ||
		len(v.Readiness.Blockers) != 2 || !v.Readiness.At.Equal(t0.Add(time.Second)) {
		t.Errorf("View: got %+v, want both blockers kept with their time", v.Readiness)
	}

	hear(t, r, d, 4, t0.Add(9*time.Second),
		body(wire.ReportedRunning, wire.Blocker{Code: "clock_skew", Severity: "warn"}, wire.Blocker{Code: "memory_floor", Severity: "warn"}))
	v := r.View(p, e, t0.Add(9*time.Second))
	if v.Readiness.State != wire.Ready || !v.Accepting {
		t.Errorf("View: got %+v, want Readiness.State = wire.Ready and Accepting = true", v.Readiness)
	}

	if s := v.Readiness.Blockers; !s[0].Since.Equal(t0.Add(time.Second)) || !s[1].Since.Equal(t0.Add(9*time.Second)) {
		t.Errorf("since: %+v", s)
	}

	hear(t, r, d, 5, t0.Add(10*time.Second), body(wire.ReportedRunning))
	if v := r.View(p, e, t0.Add(10*time.Second)); v.Readiness.State != wire.Ready || len(v.Readiness.Blockers) != 0 || v.Readiness.Blockers == nil {
		t.Errorf("View: got %+v, want Readiness.State = wire.Ready, no Readiness.Blockers and Readiness.Blockers set", v.Readiness)
	}
}

func TestAgentsOwnBlockerBeforeProbesKeepsOthers(t *testing.T) { // R15
	p, e := Policy{ConfiguredInterval: 30 * time.Second}, Epoch{StoreOpenedAt: t0}
	r, d := newRow(t)
	hear(t, r, d, 1, t0, body(wire.ReportedRunning, wire.Blocker{Code: "disk_floor"}))
	own := body(wire.ReportedRunning, wire.Blocker{Code: "listener_unusable", Severity: wire.SeverityWarn})
	own.AgentOwnBlockerCodes = []string{"listener_unusable"}
	hear(t, r, d, 2, t0.Add(time.Second), own)
	if v := r.View(p, e, t0.Add(time.Second)).Readiness; v.State != wire.Blocked || len(v.Blockers) != 2 || !v.At.Equal(t0) {
		t.Errorf("readiness: got %+v, want both blockers and the original time", v)
	}

	own.Readiness = nil // the listener works again, so agentd reports no blocker
	hear(t, r, d, 3, t0.Add(2*time.Second), own)
	if v := r.View(p, e, t0.Add(2*time.Second)).Readiness; v.State != wire.Blocked || len(v.Blockers) != 1 || v.Blockers[0].Code != "disk_floor" {
		t.Errorf(`got %+v, want State = wire.Blocked, 1 entry in Blockers and v.Blockers[0].Code = "disk_floor"`, v)
	}
}

func TestReportedTextIsCleaned(t *testing.T) { // R13, R18
	r, d := newRow(t)
	b := body(wire.ReportedRunning)
	for range 500 {
		b.Readiness.Blockers = append(b.Readiness.Blockers, wire.Blocker{
			Code:   "Odd Code\n",
			Detail: "\x1b[31m" + strings.Repeat("é", 2000),
			Remedy: "ask 192.0.2.9:22 now",
		})
	}

	b.AgentVersion = strings.Repeat("9", 1000)
	b.BootID = "fe80::1%eth0"
	hear(t, r, d, 1, t0, b)
	if len(r.Reported.Blockers) != maxBlockers || len(r.Reported.Version) != maxWordLen || r.Reported.BootID != "[address]" {
		t.Errorf(`got %d, %d, Reported.Boot %q; want len(r.Reported.Blockers) = %v, len(r.Reported.Version) = %v and Reported.Boot = "[address]"`,
			len(r.Reported.Blockers), len(r.Reported.Version), r.Reported.BootID, maxBlockers, maxWordLen)
	}

	x := r.Reported.Blockers[0]
	if x.Code != "odd_code_" || strings.ContainsAny(x.Detail, "\x1b\n") || len([]rune(x.Detail)) > maxTextLen ||
		strings.Contains(x.Remedy, "192.0.2.9") || x.Severity != wire.SeverityBlock {
		t.Errorf("blocker: got %+v, want a cleaned code, detail and remedy, with severity block", x)
	}
}

func TestSuggestedNameIsCleanHostNameOrEmpty(t *testing.T) { // R14
	for in, want := range map[string]string{
		"Box": "box", "web-1.example.org": "web-1", "a b": "a-b", "-x-": "x", "": "", "localhost": "", "localhost.localdomain": "",
		"10.0.0.5": "", "ip-10-0-0-5.ec2.internal": "", "2001-db8--1": "", "host-93-184-216-34.isp.example": "",
		"52-54-00-12-34-56": "", strings.Repeat("x", 80): strings.Repeat("x", 63), "é": "", strings.Repeat("y", 300): "",
		"m_abcdefghijklmnopqrstuvwxyz": "",
	} {
		if got := NameFromHostname(in); got != want {
			t.Errorf("NameFromHostname(%q) = %q, want %q", in, got, want)
		}
	}
}

func FuzzSuggestedName(f *testing.F) {
	f.Add("Web-1.example.org")
	f.Fuzz(func(t *testing.T, s string) {
		if n := NameFromHostname(s); n != "" && wire.CheckName(n) != nil {
			t.Errorf("%q → %q", s, n)
		}
	})
}

func TestTombstoneDropsReportedData(t *testing.T) { // R23
	r, d := newRow(t)
	hear(t, r, d, 1, t0, body(wire.ReportedRunning, wire.Blocker{Code: "x", Detail: "y"}))
	if _, err := r.UpdateLabels(Requester{HasOwnerRole: true}, map[string]string{"a": "b"}, nil, t0); err != nil {
		t.Fatal(err)
	}
	if _, err := r.MakeTombstone(Requester{AuditActor: "person:dana", HasOwnerRole: true}, t0); err != nil {
		t.Fatal(err)
	}
	if r.Labels != nil || r.Reported.Version != "" || len(r.Reported.Blockers) != 0 || !r.InstallationDigest.IsZero() || r.DeletedView() == nil {
		t.Errorf("tombstone: got %+v, want no labels or reported data", r)
	}
}

// A jump of the plane's clock changes no machine's presence: a present machine stays present, and an absent one stays
// absent.
func TestClockJumpOfPlaneKeepsPresence(t *testing.T) { // R9, R19
	p := Policy{ConfiguredInterval: 30 * time.Second}
	for name, step := range map[string]time.Duration{
		"10 minutes ahead": 10 * time.Minute, "a year ahead": 8760 * time.Hour, "10 minutes back": -10 * time.Minute, "a year back": -8760 * time.Hour,
	} {
		// The clock jumps after an hour.
		before, after := t0.Add(time.Hour), t0.Add(time.Hour+time.Second+step)
		e := Epoch{StoreOpenedAt: t0}.afterClockDrift(before, after.Sub(before), time.Second)
		present, silent := before.Add(-20*time.Second), before.Add(-30*time.Minute)
		for _, c := range []struct {
			what string
			last time.Time
			now  time.Duration
			want string
		}{
			{"who was present", present, time.Second, wire.Present},
			{"who was present, and is silent since", present, 5 * time.Minute, wire.Absent},
			{"who was silent", silent, time.Second, wire.Absent},
			{"who checks on", after.Add(30 * time.Second), time.Minute, wire.Present},
			{"who checked on, and is silent since", after.Add(30 * time.Second), 5 * time.Minute, wire.Absent},
		} {
			if got, _ := p.Presence(c.last, after.Add(c.now), e); got != c.want {
				t.Errorf("%s: %s is %s, want %s", name, c.what, got, c.want)
			}
		}
	}
}

func TestSmallClockCorrectionDoesNotCountAsRestart(t *testing.T) {
	e := Epoch{StoreOpenedAt: t0}
	if got := e.afterClockDrift(t0, time.Hour+5*time.Second, time.Hour); got != e {
		t.Errorf("afterClockDrift: got %+v, want %+v", got, e)
	}
	now := time.Now()
	if got := e.AfterClockJump(now, now.Add(48*time.Hour)); got != e {
		t.Errorf("AfterClockJump: got %+v, want %+v", got, e)
	}
}
