package machine_test

import (
	"encoding/json"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/inprocess"
	"fleet.example/fleet/core/cli/clitest"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
)

func TestDeleteRemovesLink(t *testing.T) {
	p := inprocess.NewPlane(t)
	for _, id := range []string{clitest.IDWeb, inprocess.IDGone} {
		if err := p.State().Links().Save(t.Context(), localstate.Link{MachineID: id, MachineName: "x" + id[:3], Host: "h"}); err != nil {
			t.Fatal(err)
		}
	}

	if _, errOut, exit := p.Run("delete", clitest.IDWeb); exit != 0 {
		t.Fatalf("delete: got exit %v, stderr %q; want exit 0", exit, errOut)
	}

	// Somebody else deleted this machine. Its link is removed too.
	if _, errOut, exit := p.Run("delete", inprocess.IDGone); exit != fault.NotFound || !strings.Contains(errOut, "was deleted at") {
		t.Fatalf(`delete: got exit %v, stderr %q; want exit fault.NotFound and stderr containing "was deleted at"`, exit, errOut)
	}
	if links, err := p.State().Links().All(); err != nil || len(links) != 0 {
		t.Errorf("All: got links %v, error %v; want no links and no error", links, err)
	}
}

func TestDeleteManyPrintsResultsAndSummary(t *testing.T) {
	p := inprocess.NewPlane(t)
	if _, _, exit := p.Run("delete", "--all"); exit != fault.Usage || len(p.Asked) != 0 {
		t.Fatalf("delete --all: got exit %v, Asked %v; want exit fault.Usage and empty Asked", exit, p.Asked)
	}

	p.Refuse[wire.PathMachines+"/"+clitest.IDNew] = 403
	out, _, exit := p.Run("delete", "--all", "--yes", "--jsonl")
	if exit != fault.Partial {
		t.Errorf("exit %d", exit)
	}

	lines := strings.Split(strings.TrimSpace(out), "\n")
	ok, failed := 0, 0
	for _, l := range lines[:len(lines)-1] {
		var r wire.Result
		if err := json.Unmarshal([]byte(l), &r); err != nil {
			t.Fatal(err)
		}
		if r.OK {
			ok++
		} else if failed++; r.Machine != clitest.IDNew || r.ExitCode != fault.Refused || r.Error.Code != wire.CodeForbidden {
			t.Errorf("got %+v, want Machine = %v, ExitCode = fault.Refused and Error.Code = wire.CodeForbidden", r, clitest.IDNew)
		}
	}

	var sum wire.Summary
	if err := json.Unmarshal([]byte(lines[len(lines)-1]), &sum); err != nil ||
		sum != (wire.Summary{Schema: wire.SchemaSummary, OK: 2, Failed: 1}) || ok != 2 || failed != 1 {
		t.Errorf("summary: got sum %+v, %d, failed %d, error %v; want 2 deleted and 1 failed", sum, ok, failed, err)
	}
	if len(p.Machines) != 1 {
		t.Errorf("Machines = %v, want 1 entry", p.Machines)
	}
}

func TestDeleteWithUnknownNameDeletesNothing(t *testing.T) {
	p := inprocess.NewPlane(t)
	if _, _, exit := p.Run("delete", "web-1", "nope"); exit != fault.NotFound || len(p.Asked) != 0 {
		t.Errorf("delete web-1 nope: got exit %v, Asked %v; want exit fault.NotFound and empty Asked", exit, p.Asked)
	}
	// A machine that is named twice is deleted once.
	if _, errOut, exit := p.Run("delete", "web-1", clitest.IDWeb); exit != 0 || len(p.Asked) != 1 {
		t.Errorf("delete web-1: got exit %v, Asked %v, stderr %q; want exit 0 and 1 entry in Asked", exit, p.Asked, errOut)
	}
}
