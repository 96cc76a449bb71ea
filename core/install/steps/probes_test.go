package steps

import (
	"context"
	"strings"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/wire"
)

// probing is an agent whose next run of the probes has a given result.
type probing struct {
	busy
	rerun wire.AgentStatus
}

func (p probing) RunProbes(context.Context) (*wire.AgentStatus, error) { return &p.rerun, nil }

func TestUpdateFailsOnlyForProbeThatItBroke(t *testing.T) { // R4
	with := func(version, hash string) artifact.Contents {
		return artifact.Contents{AgentVersion: version, Plugins: []wire.MachinePlugin{{Name: "probe-till", SHA256: hash}}}
	}
	failing := func(probes ...string) wire.AgentStatus {
		return wire.AgentStatus{Probed: true, FailedProbes: probes, Blockers: []wire.Blocker{{Code: wire.CodeProbeFailed}}}
	}
	works := wire.AgentStatus{Probed: true}
	jammed := wire.AgentStatus{Probed: true, Blockers: []wire.Blocker{{Code: "acme.jam"}}}
	till, host := failing("till"), failing("host")

	for _, c := range []struct {
		name                 string
		from                 artifact.Contents
		before, after, rerun wire.AgentStatus
		want                 bool
	}{
		{"a new probe crashes", artifact.Contents{AgentVersion: "2"}, failing(), till, till, true},
		{"a changed probe crashes", with("2", "old"), works, till, till, true},
		{"it hangs in its first run", with("2", "old"), works, wire.AgentStatus{}, till, true},
		{"another probe failed before", with("2", "old"), host, till, till, true},
		{"a new agent's own probe crashes", with("1", "new"), works, host, host, true},
		{"it reports a blocker", with("2", "old"), works, jammed, jammed, false},
		{"it recovers", with("2", "old"), works, till, works, false},
		{"it failed before", with("2", "old"), till, till, till, false},
		{"an old agent does not say which failed", with("1", "old"), failing(), till, till, false},
		{"the agent was down", with("1", "old"), wire.AgentStatus{}, till, till, false},
		{"it is unchanged", with("1", "new"), works, till, till, false},
		{"an unchanged agent's own probe fails", with("2", "old"), works, host, host, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			op := updater{
				inst:          &Installation{Conn: toAgent{agent: probing{busy{status: c.after}, c.rerun}}},
				art:           &artifact.Artifact{Manifest: &artifact.Manifest{Version: "2"}, VendorPlugins: with("2", "new").Plugins},
				probeBaseline: &probeBaseline{contents: c.from, status: c.before},
			}
			if err := op.checkNoProbeBroke(t.Context()); (err != nil) != c.want {
				t.Errorf("got %v, want a failure: %t", err, c.want)
			}
		})
	}
}

func FuzzParseBaseline(f *testing.F) {
	f.Add([]byte(`{"target":"v2","watched":true,"agent_version":"1","known":true,"failed_probes":["till"]}`))
	f.Add([]byte(`{"target":"v2","known":false}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		first := parseBaseline(text, "v2")
		if first == nil {
			return
		}
		again, err := first.format("v2")
		if err != nil {
			t.Fatal(err)
		}
		second := parseBaseline(again, "v2")
		if second == nil || second.mayHaveFailedBefore("till") != first.mayHaveFailedBefore("till") || parseBaseline(again, "v3") != nil {
			t.Errorf("%s became %s", text, again)
		}
	})
}

func TestUnwatchedUpdateFailsUntilItsVersionHasPassed(t *testing.T) { // R4
	crashing := wire.AgentStatus{Probed: true, FailedProbes: []string{"till"}, Blockers: []wire.Blocker{{Code: wire.CodeProbeFailed}}}
	for _, c := range []struct {
		name                string
		isAutomatic, passed bool
		wantsHint           bool
	}{
		{name: "requested", wantsHint: true},
		{name: "the probe fails later", passed: true},
		{name: "automatic", isAutomatic: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			stored, err := (&probeBaseline{passed: c.passed}).format("v2")
			if err != nil {
				t.Fatal(err)
			}

			op := updater{
				runner:        new(Deps).NewStepRunner(""),
				inst:          &Installation{MachineID: "m_1", Conn: toAgent{agent: probing{busy{status: crashing}, crashing}}},
				art:           &artifact.Artifact{Manifest: new(artifact.Manifest), VendorPlugins: []wire.MachinePlugin{{Name: "probe-till"}}},
				isAutomatic:   c.isAutomatic,
				probeBaseline: parseBaseline(stored, "v2"),
			}
			err = op.judgeUnwatchedVersion(t.Context())
			if (err != nil) != c.wantsHint {
				t.Fatalf("got %v, want a failure: %t", err, c.wantsHint)
			}
			if err != nil && !strings.HasSuffix(fault.Of(err).Hint, "fleet rollback m_1") {
				t.Errorf("got the hint %q, want the rollback", fault.Of(err).Hint)
			}
		})
	}
}
