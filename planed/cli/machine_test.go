//go:build integration

package cli_test

import (
	"errors"
	"net/http"
	"strings"
	"testing"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/workstation/lookup"
)

func exitOf(err error) int {
	if err == nil {
		return 0
	}
	return fault.Of(err).ExitStatus
}

func TestMachineFromAdmissionToDeletion(t *testing.T) { // R5, R14, R23
	t.Parallel()
	p := newPlane(t)
	owner := p.owner()
	ctx := t.Context()

	b := p.newBox()
	if a := b.admit(owner, ""); a.Status != wire.AdmitNew || a.CredentialGeneration != 1 || a.Owner != "dana" {
		t.Fatalf(`admit(owner, ""): got %+v, want Status = wire.AdmitNew, Generation = 1 and Owner = "dana"`, a)
	}
	if m, err := owner.Machine(ctx, b.id); err != nil || m.Presence != wire.Never || m.Lifecycle.State != wire.LifecycleNever || m.Accepting {
		t.Fatalf("Machine: got %+v, error %v; want a machine that has never checked in and accepts no work", m, err)
	}
	if a := b.mustCheckIn(dialIfRunning); a.MachineID != b.id || a.CredentialGeneration != 1 || a.IntervalS != 30 || a.MinGapS != 10 || a.EchoMark == "" || a.TestIntervalFloorS != 0 {
		t.Fatalf("mustCheckIn(running): got %+v, want this machine at generation 1, with a mark and the default intervals", a)
	}
	m, err := owner.Machine(ctx, b.id)
	if err != nil || m.Presence != wire.Present || m.Lifecycle.State != wire.LifecycleRunning ||
		m.Readiness.State != wire.Ready || !m.Accepting || m.Name != "box" {
		t.Fatalf("Machine: got %+v, error %v; want box present, running, ready and accepting work", m, err)
	}

	if m, err = owner.Rename(ctx, b.id, "web-1"); err != nil || m.Name != "web-1" {
		t.Fatalf(`Rename(b.id, "web-1"): got %+v, error %v; want Name = "web-1" and no error`, m, err)
	}
	if _, err = owner.UpdateLabels(ctx, b.id, wire.LabelRequest{Set: map[string]string{"env": "prod"}}); err != nil {
		t.Fatal(err)
	}
	for sel, n := range map[string]int{"": 1, "env=prod": 1, "env!=prod": 0, "env=prod,zone!=a": 1, "zone=a": 0} {
		if l, err := owner.Machines(ctx, wire.MachineFilter{LabelSelector: sel}); err != nil || len(l.Machines) != n {
			t.Errorf("selector %q: %d machines, %v", sel, len(l.Machines), err)
		}
	}
	for _, match := range []string{b.id, "web-1", "web", b.id[:6]} {
		if l, err := owner.Machines(ctx, wire.MachineFilter{MatchNameOrID: match}); err != nil || len(l.Machines) != 1 {
			t.Errorf("match %q: %+v, %v", match, l, err)
		}
	}

	// Admitting the installation again changes nothing, because the machine's
	// credential has been used (R6).
	old := b.secret
	b.secret = secret.New("fm_")
	if a := b.admit(owner, ""); a.Status != wire.AdmitAlreadyActive {
		t.Fatalf(`admit(owner, ""): got %+v, want Status = wire.AdmitAlreadyActive`, a)
	}
	if status, _, _ := b.checkIn(dialIfRunning); status != http.StatusUnauthorized {
		t.Fatalf("a second credential was accepted: %d", status)
	}
	b.secret = old

	stop := `{"lifecycle":{"state":"stopping","reason":"person"},"readiness":null}`
	b.mustCheckIn(stop)
	m, err = owner.Machine(ctx, b.id)
	if err != nil || m.Lifecycle.State != wire.LifecycleStopped || *m.Lifecycle.Reason != "person" || m.Readiness.State != wire.Ready || m.Accepting {
		t.Fatalf("Machine: got %+v, error %v; want a ready machine that its user stopped", m, err) // R12, R15
	}
	b.mustCheckIn(dialIfRunning)
	if m, err = owner.Machine(ctx, b.id); err != nil || m.Lifecycle.State != wire.LifecycleRunning {
		t.Fatalf("Machine: got %+v, error %v; want Lifecycle.State = wire.LifecycleRunning and no error", m, err)
	}

	if d, err := owner.Delete(ctx, b.id); err != nil || d.Name != "web-1" {
		t.Fatalf(`Delete: got %+v, error %v; want Name = "web-1" and no error`, d, err)
	}
	if status, _, e := b.checkIn(dialIfRunning); status != http.StatusGone || e.Error.Code != wire.CodeRevoked || e.Error.Machine != b.id {
		t.Fatalf("checkIn: got status %v, %+v; want status 410, Error.Code = wire.CodeRevoked and Error.Machine = %v", status, e, b.id)
	}

	_, err = owner.Machine(ctx, b.id)
	gone, ok := errors.AsType[*planeclient.MachineDeletedError](err)
	if !ok || exitOf(err) != fault.NotFound || gone.Deleted.By != "person:dana" || gone.Deleted.CredentialLastPresented == nil {
		t.Fatalf("deleted machine: got %v, want a record of dana's deletion and its last request", err)
	}

	if l, err := owner.Machines(ctx, wire.MachineFilter{}); err != nil || len(l.Machines) != 0 || l.Machines == nil {
		t.Fatalf("Machines: got %+v, error %v; want no Machines, Machines set and no error", l, err)
	}

	// After the deletion, the installation can be admitted as a new machine.
	b2 := p.newBox()
	b2.installation = b.installation
	if a := b2.admit(owner, ""); a.Status != wire.AdmitNew || a.Machine == b.id {
		t.Fatalf(`admit(owner, ""): got %+v, want Status = wire.AdmitNew and Machine other than %v`, a, b.id)
	}

	b2.mustCheckIn(dialIfRunning)
	mustPlaned(t, "check", "--data", p.dir)
	if code := p.term(); code != 0 {
		t.Fatalf("exit %d\n%s", code, p.log)
	}
}

// The plane returns at most 100 of the machines that match a name, and says how many more there are.
func TestAmbiguousNameCountsAllMachines(t *testing.T) {
	t.Parallel()
	p := newPlane(t)
	owner := p.owner()
	for range 103 {
		p.newBox().admit(owner, "web")
	}

	_, err := lookup.FindAtPlane(t.Context(), owner, "web", false)
	if f := fault.Of(err); f == nil || f.Code != "ambiguous" ||
		!strings.Contains(f.Msg, "matches 103 machines") || !strings.HasSuffix(f.Msg, ", and 3 more") {
		t.Errorf("got %v, want an ambiguity that counts 103 machines and omits 3", err)
	}
}
