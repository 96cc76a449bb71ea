package install

import (
	"testing"

	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/workstation/localstate"
)

func TestSerialNumberBelongsToMachineThatHasReplacedAnother(t *testing.T) {
	var old, current localstate.TeamEntry
	old.Name = "old-kiosk"
	old.Labels = map[string]string{labelSerial: "SN-1", naming.ReplacedByLabel: "kiosk"}
	current.Name = "kiosk"
	current.Labels = map[string]string{labelSerial: "SN-1"}
	for _, entries := range [][]localstate.TeamEntry{{old, current}, {current, old}} {
		w, _ := decryptJoinRequests(nil, entries, nil)
		if got := w.teamMachineBySerial[normalizeSerial("SN-1")]; got != "kiosk" {
			t.Errorf("with %s first, the number belongs to %s", entries[0].Name, got)
		}
	}
}
