package advice

import (
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

func TestOverviewReportsOutdatedBackupCopy(t *testing.T) { // R61
	now := time.Now()
	weekAgo := now.Add(-maxBackupCopyAge)
	older := weekAgo.Add(-time.Second)
	nightly := &wire.BackupState{At: wire.TimeOrNil(now)}
	overdue := &wire.BackupState{At: wire.TimeOrNil(older), Overdue: true}

	for _, c := range []struct {
		name   string
		local  *BackupCopy
		server *wire.BackupState
		want   string
	}{
		{"another workstation", nil, nightly, ""},
		{"nobody copies", nil, &wire.BackupState{At: nightly.At, Uncopied: true}, "no owner"},
		{"copied just now", &BackupCopy{Path: "f", TakenAt: now, HasServersLatest: true}, &wire.BackupState{At: nightly.At, Uncopied: true}, ""},
		{"a week old", &BackupCopy{IsAutomatic: true, Path: "f", TakenAt: weekAgo}, nightly, ""},
		{"older", &BackupCopy{IsAutomatic: true, Path: "f", TakenAt: older}, nightly, "newest backup"},
		{"older, and turned off", &BackupCopy{Path: "f", TakenAt: older}, nightly, ""},
		{"older, and the server hides it", &BackupCopy{IsAutomatic: true, Path: "f", TakenAt: older}, nil, "newest backup"},
		{"the server reports it", &BackupCopy{IsAutomatic: true, Path: "f", TakenAt: older, HasServersLatest: true}, overdue, ""},
		{"none", &BackupCopy{IsAutomatic: true}, nightly, "no copy"},
		{"none, and turned off", &BackupCopy{}, nightly, ""},
		{"a former root, and turned off", &BackupCopy{Path: "f", TakenAt: now, PredatesRotation: true}, nightly, "strand"},
		{"a login at a former URL", &BackupCopy{Path: "f", TakenAt: now, PredatesRotation: true, HasServersLatest: true}, nightly, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := Facts{Now: now, BackupCopy: c.local, Overview: wire.Overview{Backup: c.server}}
			f.Caller.PlaneRole = wire.RoleMember
			if items := f.backupCopyItems(); len(items) > 0 {
				t.Errorf("a member got %+v", items)
			}

			f.Caller.PlaneRole = wire.RoleOwner
			items := f.backupCopyItems()
			if (len(items) == 0) != (c.want == "") || (len(items) > 0 && !strings.Contains(items[0].Problem, c.want)) {
				t.Errorf("got %+v, want %q", items, c.want)
			}
		})
	}
}
