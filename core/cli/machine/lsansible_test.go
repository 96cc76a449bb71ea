package machine

import (
	"context"
	"io"
	"strings"
	"testing"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/workstation/localstate/statetest"
)

func TestMachineCannotTakeTheNameOfAGroup(t *testing.T) {
	machines := []wire.Machine{
		{ID: wire.NewMachineID(), Name: "db", Labels: map[string]string{"env": "prod"}},
		{ID: wire.NewMachineID(), Name: "env_prod"},
		{ID: wire.NewMachineID(), Name: "all"},
		{ID: wire.NewMachineID(), Name: "localhost"},
	}

	var out strings.Builder
	if err := writeInventory(&command.Call{Stdout: command.NewText(&out)}, machines); err != nil {
		t.Fatal(err)
	}

	want := "db ansible_host=" + machines[0].ID + "\n"
	for _, m := range machines[1:] {
		want += m.ID + " ansible_host=" + m.ID + "\n"
	}

	if want += "\n[env_prod]\ndb\n"; out.String() != want {
		t.Errorf("got\n%swant\n%s", &out, want)
	}
}

func TestGroupOfInventoryKeepsItsName(t *testing.T) {
	machines := []wire.Machine{
		{ID: wire.NewMachineID(), Name: "a", Labels: map[string]string{"group.web-eu": "yes", "group.db": "no"}},
		{ID: wire.NewMachineID(), Name: "web-eu"},
	}

	var out strings.Builder
	if err := writeInventory(&command.Call{Stdout: command.NewText(&out)}, machines); err != nil {
		t.Fatal(err)
	}

	want := machines[1].ID + " ansible_host=" + machines[1].ID + "\n\n[group_db_no]\na\n\n[group_web_eu_yes]\na\n\n[web-eu]\na\n"
	if !strings.HasSuffix(out.String(), want) {
		t.Errorf("got\n%s", &out)
	}
}

// onlyMachine is a plane's list with one machine.
type onlyMachine struct {
	machineSource
	machine wire.Machine
}

func (s onlyMachine) all(context.Context) (wire.Machines, error) {
	return wire.Machines{Machines: []wire.Machine{s.machine}}, nil
}

func TestInventoryUsesSignedNamesAndLabels(t *testing.T) { // R48
	id, stable := wire.NewMachineID(), map[string]string{"ring": "stable"}
	atPlane := onlyMachine{machine: wire.Machine{ID: id, Name: "db", Labels: map[string]string{"ring": "beta"}}}
	for want, signed := range map[string]wire.Machine{
		"[ring_beta]\ndb":    {ID: id, Name: "db"},
		"[ring_stable]\ndb":  {ID: id, Name: "db", Labels: stable},
		"[ring_beta]\nweb":   {ID: id, Name: "web"},
		"[ring_beta]\n" + id: {ID: id, Name: "db", Labels: map[string]string{naming.UnconfirmedLabel: naming.UnconfirmedNameValue}},
	} {
		var out strings.Builder
		c := &command.Call{Stdout: command.NewText(&out), Stderr: command.NewText(io.Discard)}
		if err := printAnsibleInventory(t.Context(), c, statetest.NewPlaneInTeam(t, signed), atPlane); err != nil || !strings.Contains(out.String(), want) {
			t.Errorf("got %q, error %v; want %q", &out, err, want)
		}
	}
}
