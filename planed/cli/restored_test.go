//go:build integration

package cli

import (
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/restore"
)

func TestRestoreShowsNoNegativeAge(t *testing.T) {
	t.Parallel()
	age := -time.Hour.Seconds() // the clock was set back after the backup
	var out strings.Builder
	if err := printRestoreAndNextSteps(command.NewText(&out), &restore.Report{BackupAt: wire.TimeOrNil(time.Now()), BackupAgeS: &age}); err != nil ||
		strings.Contains(out.String(), "ago") {
		t.Error(out.String(), err)
	}
}
