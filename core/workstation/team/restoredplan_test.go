package team

import (
	"strings"
	"testing"
)

func TestRestoreWaitsForMachinesThatWerePresent(t *testing.T) {
	const back, restore, backup, asleep = 5, 60, 86400, 900000
	for want, silent := range map[string]map[string]float64{
		"":       {"logger": back, "laptop": asleep},
		"logger": {"logger": backup + 30, "laptop": back},
		"laptop": {"laptop": asleep},
	} {
		if got := strings.Join(missingWitnesses(silent, restore, backup), " "); got != want {
			t.Errorf("%v: got %q, want %q", silent, got, want)
		}
	}
}
