package install

import (
	"context"
	"fmt"
	"os"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/install/steps"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/ssh/sshlink"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/hostshell"
)

// identified is an agent that reports an identity.
type identified struct {
	busy
	id wire.Identity
}

func (a identified) Identity(context.Context) (wire.Identity, error) { return a.id, nil }

func (toAgent) Destination() steps.Destination { return steps.Destination{} }

// planeOfOne knows one machine.
type planeOfOne struct {
	Plane
	row wire.Machine
}

func (p planeOfOne) Machine(_ context.Context, id string) (wire.Machine, error) {
	if id != p.row.ID {
		return wire.Machine{}, fault.New(fault.NotFound, wire.CodeNotFound, "no such machine")
	}
	return p.row, nil
}

func (p planeOfOne) Admit(context.Context, wire.AdmitRequest) (wire.AdmitAnswer, error) {
	return wire.AdmitAnswer{Machine: p.row.ID, Status: wire.AdmitAlreadyActive}, nil
}

// countedLinks counts what a workstation would store.
type countedLinks struct {
	LinkStore
	writes int
}

func (*countedLinks) All() ([]sshlink.Link, error) { return nil, nil }

func (l *countedLinks) Save(context.Context, sshlink.Link) error {
	l.writes++
	return nil
}

func (l *countedLinks) LearnAudienceKey(string, wire.Identity) error {
	l.writes++
	return nil
}

// installerOf returns an install of the machine m_1 for UID 1000.
func installerOf(t *testing.T, conn steps.Connection) *installer {
	env := &Env{Links: new(countedLinks), Plane: planeOfOne{row: wire.Machine{ID: "m_1", Presence: wire.Present}}}
	env.Progressf = t.Logf
	env.OnStep = func(wire.InstallStep) {}
	inst := env.NewInstallation(conn, &hostshell.Facts{UID: 1000}, agentpath.ScopeUser, agentpath.Dirs{Data: t.TempDir()})
	inst.MachineID = "m_1"
	inst.ServiceRecord = new(wire.ServiceRecord)
	return &installer{env: env, inst: inst, runner: env.NewStepRunner("box"), conn: env.newOwnedSSH("box", sshconfig.Flags{})}
}

func linkedOf(op *installer) *linkedMachine {
	m := op.env.newLinkedMachine(sshlink.Link{MachineID: "m_1"})
	m.inst = op.inst
	return m
}

func TestNothingIsStoredWithoutMatch(t *testing.T) { // R5
	for want, id := range map[string]wire.Identity{
		"":                 {UID: 1000, ConfirmedRow: &wire.ConfirmedRecord{MachineID: "m_1"}},
		"account_mismatch": {UID: 1001, ConfirmedRow: &wire.ConfirmedRecord{MachineID: "m_1"}},
		"row_mismatch":     {UID: 1000, ConfirmedRow: &wire.ConfirmedRecord{MachineID: "m_2"}},
	} {
		op := installerOf(t, toAgent{agent: identified{id: id}})
		if _, _, err := op.verifyIdentityAndLink(t.Context()); fault.CodeOf(err) != want {
			t.Errorf("install: got %v, want code %q", err, want)
		}
		if _, err := linkedOf(op).verifyIdentity(t.Context()); fault.CodeOf(err) != want {
			t.Errorf("linked machine: got %v, want code %q", err, want)
		}
		if writes := op.env.Links.(*countedLinks).writes; (writes > 0) != (want == "") {
			t.Errorf("code %q: got %d writes", want, writes)
		}
	}
}

// toShell is a connection that runs scripts locally.
type toShell struct {
	toAgent
	hostshell.Local
}

func TestOnlyMatchingAgentThatFailedIsRepaired(t *testing.T) { // R4, R5, R29
	own := wire.NewMachineID()
	for name, c := range map[string]struct {
		onDisk, code string
		latched      bool
	}{
		"down":             {own, "agent_down", false},
		"latched":          {own, "agent_down", true},
		"other credential": {wire.NewMachineID(), "agent_down", false},
		"other account":    {own, "account_mismatch", false},
		"other machine":    {own, "row_mismatch", false},
		"stopped":          {own, "stopped", false},
		"deleted":          {own, wire.CodeRevoked, false},
	} {
		m := linkedOf(installerOf(t, toShell{}))
		m.link.MachineID = own
		m.inst.DiskState.HasStopLatch = c.latched
		if err := os.WriteFile(m.inst.Dirs.Data+"/credential", fmt.Appendf(nil, "{\"machine\":%q}\n", c.onDisk), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := m.mayRepairWhileDown(t.Context(), fault.New(fault.Refused, c.code, "no identity")); got != (name == "down") {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

func TestInstallRefusesSuspectedClone(t *testing.T) { // R28
	for suspected, want := range map[bool]string{false: "", true: "clone_suspected"} {
		op := installerOf(t, toShell{})
		op.env.Plane = planeOfOne{row: wire.Machine{ID: "m_1", CloneSuspected: suspected}}
		op.inst.DiskState.HasCredential = true
		if _, _, err := op.admit(t.Context()); fault.CodeOf(err) != want {
			t.Errorf("got %v, want code %q", err, want)
		}
	}
}

func TestWorkingCredentialIsReplacedOnlyOnRequest(t *testing.T) { // R6
	for name, c := range map[string]struct {
		proven, replace, agrees bool
		want                    string
	}{
		"never worked": {false, false, true, ""},
		"works":        {true, false, true, "credential_lives"},
		"--replace":    {true, true, true, ""},
		"declined":     {true, true, false, "credential_lives"},
	} {
		op := installerOf(t, toAgent{})
		op.opts.MoveFromOtherPlane = c.replace
		op.env.ConfirmPlaneMove = func(context.Context, ...string) (bool, error) { return c.agrees, nil }
		was := steps.Admission{MachineID: "m_2", PlaneURL: "https://other.example", CredentialWorked: c.proven}
		if err := op.checkMayLeavePlane(t.Context(), was); fault.CodeOf(err) != c.want {
			t.Errorf("%s: got %v, want code %q", name, err, c.want)
		}
	}
}

func TestAutomaticUpdateSkipsFailedVersion(t *testing.T) { // R4
	stock := &artifact.Artifact{ID: "new", Manifest: &artifact.Manifest{Version: "2.0.0"}}
	for skipped, want := range map[string]string{"": "", "other": "", "new": "held"} {
		inst := installerOf(t, toShell{}).inst
		inst.DiskState.SkippedVersion = skipped
		if err := refuseSkippedVersion(t.Context(), inst, "m_1", stock); fault.CodeOf(err) != want {
			t.Errorf("skipped %q: got %v, want code %q", skipped, err, want)
		}
	}
}
