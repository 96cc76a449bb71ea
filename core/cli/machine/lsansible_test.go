package machine

import (
	"strings"
	"testing"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/wire"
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
