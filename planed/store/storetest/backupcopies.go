package storetest

import (
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

func backupCopies(t *testing.T, f Fixture) { // R61
	s := f.Open(t)
	defer s.Close()

	ctx := t.Context()
	day := func(n time.Duration) time.Time { return Base.Add(n * 24 * time.Hour) }
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	expect := func(why string, takenAt, now time.Time, want bool) {
		t.Helper()
		if got, err := s.IsBackupUncopied(ctx, takenAt, now); err != nil || got != want {
			t.Errorf("%s: got %v (%v), want %v", why, got, err, want)
		}
	}

	join(t, s, "dana", wire.RoleOwner, "SHA256:dana")
	join(t, s, "mo", wire.RoleMember, "SHA256:mo")
	check(s.RecordPlaneStart(ctx, machine.Epoch{}, day(0)))
	check(s.RecordPlaneStart(ctx, machine.Epoch{}, day(5)))
	expect("a week after the upgrade", day(7), day(7), false)
	check(s.RecordBackupDownload(ctx, "dana", false, day(8)))
	expect("an unfinished download", day(8), day(8), true)

	check(s.RecordBackupDownload(ctx, "dana", true, day(8).Add(time.Hour)))
	check(s.RecordBackupDownload(ctx, "mo", true, day(8).Add(time.Hour)))
	check(s.RecordBackupDownload(ctx, "dana", true, day(9)))
	expect("a week after a download", day(16), day(16), false)
	expect("nothing newer to copy", day(8), day(17), false)
	expect("over a week", day(17), day(17), true)

	log, err := s.Audit(ctx, store.AuditFilter{Since: day(8), Limit: 10})
	if err != nil || len(log.Entries) != 3 {
		t.Errorf("got %+v (%v), want one entry for each user and day", log.Entries, err)
	}

	check(s.SetBackupOptOut(ctx, "mo", true, day(17)))
	expect("the choice of a user who is no owner", day(17), day(17), true)
	check(s.SetBackupOptOut(ctx, "dana", true, day(17)))
	expect("an owner has opted out", day(99), day(99), false)
	check(s.SetBackupOptOut(ctx, "dana", false, day(18)))
	expect("the owner has opted in again", day(99), day(99), true)
}
