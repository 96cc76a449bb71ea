package rotate_test

import (
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/inprocess"
	"fleet.example/fleet/core/cli/clitest"
	"fleet.example/fleet/core/protocol/wire"
)

// R21, R22
func TestRotateReportsReasonForDelay(t *testing.T) {
	full := func(m *wire.Machine) {
		m.Readiness.Blockers = []wire.Blocker{
			{Code: "credential_unwritable", Severity: wire.SeverityBlock, Detail: "no space left on device", Remedy: "make room"},
		}
	}

	for name, x := range map[string]struct {
		change       func(*wire.Machine)
		status, code string
		words        []string
	}{
		"full disk": {full, wire.StatusDeferred, "not_yet", []string{"no space left on device", "make room"}},
		"behind": {func(m *wire.Machine) {
			m.Presence, m.Credential.BehindAt = wire.Absent, &wire.Time{Time: m.LastCheck.Add(time.Minute)}
		}, wire.StatusRequested, wire.CodeBehind, []string{"outdated", "reinstall it"}},
		"full and silent since": {func(m *wire.Machine) {
			full(m)
			m.Presence = wire.Absent
		}, wire.StatusRequested, "not_yet", []string{"absent", "when it returns"}},
		"stopped": {func(m *wire.Machine) {
			m.Presence, m.Lifecycle.State = wire.Absent, wire.LifecycleStopped
		}, wire.StatusRequested, "not_yet", []string{"stopped", "fleet start web-1"}},
	} {
		p := inprocess.NewPlane(t)
		x.change(&p.Machines[0])
		out, errOut, exit := p.Run("rotate", "web-1", "--json")
		if exit != 0 || !strings.Contains(out, `"status": "`+x.status+`"`) || !strings.Contains(out, x.words[0]) {
			t.Errorf("%s: exit %d: %s%s", name, exit, out, errOut)
		}

		out, errOut, exit = p.Run("rotate", "web-1", "--wait", "--timeout", "10ms", "--json")
		if exit != 8 || !strings.Contains(out, `"status": "`+x.status+`"`) || !strings.Contains(errOut, `"code":"`+x.code+`"`) {
			t.Errorf("%s: exit %d: %s%s", name, exit, out, errOut)
		}

		for _, w := range x.words {
			if !strings.Contains(errOut, w) {
				t.Errorf("%s: %q is missing: %s", name, w, errOut)
			}
		}
	}
}

// R16
func TestSecondRotateJoinsFirst(t *testing.T) {
	p := inprocess.NewPlane(t)
	for range 2 {
		if out, errOut, exit := p.Run("rotate", "m_abbb", "--json"); exit != 0 || !strings.Contains(out, `"requested_at": "2026-01-02T03:04:05`) {
			t.Fatalf(`rotate m_abbb --json: got stdout %q, stderr %q, exit %v; want exit 0 and stdout containing '"requested_at": "2026-01-02T03:04:05'`,
				out, errOut, exit)
		}
	}

	if out, errOut, exit := p.Run("rotate", "--all", "--wait", "--timeout", "20s", "--presence", "present"); exit != 2 {
		t.Fatalf("rotate --all --wait --timeout: got stdout %q, stderr %q, exit %v; want exit 2", out, errOut, exit)
	}
	if out, _, exit := p.Run("rotate", "--presence", "present", "--wait"); exit != 0 || !strings.Contains(out, "done: generation 4") {
		t.Fatalf(`rotate --presence present --wait: got stdout %q, exit %v; want exit 0 and stdout containing "done: generation 4"`, out, exit)
	}
}

// R8
func TestRotateContinuesAfterRefusal(t *testing.T) {
	p := inprocess.NewPlane(t)
	p.Machines[1].CloneSuspected = false
	p.Refuse[wire.PathMachines+"/"+clitest.IDWeb2+"/requests"] = 403
	out, errOut, exit := p.Run("rotate", "--all", "--json")
	if exit != 3 || strings.Count(out, `"status": "requested"`) != 4 || strings.Count(out, `"status": "failed"`) != 1 {
		t.Fatalf("rotate --all --json: got exit %v, stdout %q, stderr %q; want exit 3 with 4 requested and 1 failed", exit, out, errOut)
	}
	if p.Asked[0] == "" || len(p.Asked) != 2 {
		t.Fatalf("got Asked %v, want non-empty p.Asked[0] and 2 entries", p.Asked)
	}
}

func TestQuietRotateTellsAwayFromBroken(t *testing.T) {
	away := func(m *wire.Machine) { m.Presence = wire.Absent }
	full := func(m *wire.Machine) {
		m.Readiness.Blockers = []wire.Blocker{{Code: "credential_unwritable", Severity: wire.SeverityBlock}}
	}
	restored := func(m *wire.Machine) {
		away(m)
		m.Credential.BehindAt = &wire.Time{Time: m.LastCheck.Add(time.Minute)}
	}

	stuck := func(m *wire.Machine) { m.Credential.NextStagedAt = &wire.Time{Time: m.LastCheck.Add(-23 * time.Hour)} }
	stolen := func(m *wire.Machine) { m.Credential.BehindAt = &wire.Time{Time: m.LastCheck.Add(time.Second)} }
	cloned := func(m *wire.Machine) { m.CloneSuspected = true }

	const wait = " --wait --timeout 10ms"
	for _, x := range []struct {
		change func(*wire.Machine)
		args   string
		exit   int
		loud   bool
	}{
		{away, "--all", 0, false},
		{away, "--all" + wait, 8, false},
		{away, "web-1" + wait, 8, false},
		{full, "--all", 3, true},
		{full, "--all" + wait, 3, true},
		{full, "web-1", 9, true},
		{stuck, "--all", 3, true},
		{stolen, "--all", 0, false},
		{cloned, "--all", 3, true},
		{cloned, "web-*", 3, true},
		{cloned, "web-1", 0, false},
		{cloned, "web-1 " + clitest.IDWeb2, 0, false},
		{restored, "--all", 3, true},
		{restored, "--all" + wait, 3, true},
	} {
		p := inprocess.NewPlane(t)
		p.Machines[1].CloneSuspected = false
		x.change(&p.Machines[0])
		out, errOut, exit := p.Run(strings.Fields("rotate --quiet " + x.args)...)
		if exit != x.exit || out != "" || (errOut != "") != x.loud || x.loud && !strings.Contains(errOut, "web-1") {
			t.Errorf("%+v: exit %d: %s%s", x, exit, out, errOut)
		}
	}
}
