package install

import (
	"maps"
	"os"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/join"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate/statetest"
)

func TestReplacementInheritsOnlySignedLabels(t *testing.T) { // R48
	old := wire.Machine{ID: wire.NewMachineID(), Name: "web", Labels: map[string]string{"ring": "stable", labelSerial: "1"}}
	p := statetest.NewPlaneInTeam(t, old)
	old.Labels = map[string]string{"ring": "beta", "site": "north"}
	if got, err := inheritedLabels(p, old, "web", t.Logf); !maps.Equal(got, map[string]string{"ring": "stable"}) {
		t.Errorf("got %v, error %v", got, err)
	}
	old.Name = "db"
	if _, err := inheritedLabels(p, old, "db", t.Logf); fault.CodeOf(err) != "renamed" {
		t.Errorf("swapped name: got %v", err)
	}
}

func TestAdmissionFileIsPrivate(t *testing.T) { // R1
	opts := &admitOptions{admissionsDir: t.TempDir()}
	if _, err := opts.writeAdmissionFile(&join.Admission{MachineName: "web"}); err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(opts.admissionPath("web")); err != nil || info.Mode() != 0o600 {
		t.Errorf("got %v, error %v", info, err)
	}
}
