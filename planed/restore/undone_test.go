package restore

import (
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

func TestRestoreNeverReusesLostVersion(t *testing.T) {
	const highInBackup = 3
	now := time.Date(2027, 1, 2, 3, 4, 5, 0, time.UTC)
	for _, c := range []struct {
		name string
		lost int64 // the highest version that a machine has
		now  time.Time
	}{
		{"a rotation after the backup", highInBackup + 1, now},
		{"a rotation after an earlier restore of the same backup", versionAfterRestore(highInBackup, now) + 1, now.Add(5 * time.Second)},
		{"the same, in twenty years", versionAfterRestore(highInBackup, now.AddDate(20, 0, 0)) + 1, now.AddDate(20, 0, 1)},
		{"a clock in the past", highInBackup + 1, now.AddDate(-20, 0, 0)},
	} {
		t.Run(c.name, func(t *testing.T) {
			signable := wire.MaxStatementVersion(c.now.AddDate(0, -1, 0))
			if next := versionAfterRestore(highInBackup, c.now) + 1; next <= c.lost || next > signable {
				t.Errorf("got the next version %d, want more than %d and at most %d", next, c.lost, signable)
			}
		})
	}
}
