package session

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/protocol/wire"
)

// The less free space there is, the more sessions are deleted, oldest first. The newest sessions are kept even if no
// space is free.
func TestSweepLeavesFreeSpace(t *testing.T) {
	const mib = 1 << 20
	now := time.Now()
	for _, c := range []struct {
		free int64
		left int
	}{{-1, 8}, {1 << 40, 8}, {24 * mib, 8}, {16 * mib, 6}, {8 * mib, 4}, {0, 2}} {
		t.Run(fmt.Sprint(c.free/mib), func(t *testing.T) {
			m := &Manager{SessionsDir: t.TempDir(), RuntimeDir: t.TempDir()}
			var ids []string
			for i := range 8 {
				id := wire.NewSessionID()
				ids = append(ids, id)
				dir := filepath.Join(m.SessionsDir, id)
				if err := os.Mkdir(dir, 0o700); err != nil {
					t.Fatal(err)
				}

				if err := os.WriteFile(filepath.Join(dir, "output"), nil, 0o600); err != nil {
					t.Fatal(err)
				}
				if err := os.Truncate(filepath.Join(dir, "output"), mib); err != nil {
					t.Fatal(err)
				}

				at := now.Add(-time.Duration(i) * time.Minute)
				if err := os.Chtimes(dir, at, at); err != nil {
					t.Fatal(err)
				}
			}

			m.sweep(now, c.free)
			for i, id := range ids {
				if _, err := os.Stat(filepath.Join(m.SessionsDir, id)); (err == nil) != (i < c.left) {
					t.Errorf("with %d MiB free, the %d newest sessions must stay; session %d: %v", c.free/mib, c.left, i, err)
				}
			}
		})
	}

	if n := freeBytes(t.TempDir()); n <= 0 {
		t.Errorf("%d bytes are free", n)
	}
}

// The sweep keeps a session that has just ended, because its client can still reconnect.
func TestSweepKeepsSessionsThatJustEnded(t *testing.T) { // R34
	now := time.Now()
	m := &Manager{SessionsDir: t.TempDir(), RuntimeDir: t.TempDir()}
	kept := func(age time.Duration) (n int) {
		os.RemoveAll(m.SessionsDir)
		for range maxEndedPerRank + 50 {
			dir := filepath.Join(m.SessionsDir, wire.NewSessionID())
			if err := os.MkdirAll(dir, 0o700); err != nil {
				t.Fatal(err)
			}
			if err := os.Chtimes(dir, now.Add(-age), now.Add(-age)); err != nil {
				t.Fatal(err)
			}
		}

		m.sweep(now, -1)
		left, err := os.ReadDir(m.SessionsDir)
		if err != nil {
			t.Fatal(err)
		}

		return len(left)
	}

	if n := kept(3 * time.Minute); n != maxEndedPerRank+50 {
		t.Errorf("%d sessions that have just ended are left", n)
	}
	if n := kept(10 * time.Minute); n != maxEndedPerRank {
		t.Errorf("%d older sessions are left", n)
	}
}

// Old output can use up the space that a running command needs, so the end of a session triggers a
// sweep too.
func TestEndOfSessionTriggersSweep(t *testing.T) {
	m := newManager(t, "printf + >&3; printf . >&3")
	old := filepath.Join(m.SessionsDir, wire.NewSessionID())
	if err := os.MkdirAll(old, 0o700); err != nil {
		t.Fatal(err)
	}

	at := time.Now().Add(-2 * maxEndedAge)
	if err := os.Chtimes(old, at, at); err != nil {
		t.Fatal(err)
	}

	if _, err := m.Create(t.Context(), wire.SessionRequest{Argv: []string{"true"}}); err != nil {
		t.Fatal(err)
	}

	m.hosts.wg.Wait() // wait until the session is over
	m.background.Wait()
	if _, err := os.Stat(old); !os.IsNotExist(err) {
		t.Errorf("an old session was not deleted: %v", err)
	}
}

func TestUnreadOutputGoesLast(t *testing.T) { // R34
	for _, routine := range []retentionRank{partlyRead, unreadOrder, read, transfer} {
		for _, size := range []int64{1, defaultOutputLimit} {
			all := []endedSession{{id: "job", sinceEnd: 24 * time.Hour, diskBytes: defaultOutputLimit, rank: unread}}
			for i := range 2 * maxEndedPerRank {
				all = append(all, endedSession{id: fmt.Sprint(i), sinceEnd: time.Hour, diskBytes: size, rank: routine})
			}
			doomed := selectForDeletion(all, -1)
			if len(doomed) < maxEndedPerRank || slices.ContainsFunc(doomed, func(e endedSession) bool { return e.id == "job" }) {
				t.Errorf("rank %d, size %d: the sweep deletes %v", routine, size, doomed)
			}
		}
	}
}

func TestSkippedOutputOutlastsReadOutput(t *testing.T) { // R34
	m := &Manager{SessionsDir: t.TempDir(), RuntimeDir: t.TempDir()}
	id := wire.NewSessionID()
	dir, err := m.makeDirIn(m.SessionsDir, record{ID: id})
	if err != nil {
		t.Fatal(err)
	}
	if got := m.examineEnded(id, time.Now()).rank; got != unread {
		t.Errorf("before any output is read, the rank is %d", got)
	}

	if err := shim.CreateMarker(dir, shim.TailFile); err != nil {
		t.Fatal(err)
	}
	if got := m.examineEnded(id, time.Now()).rank; got <= unread || got >= read || m.isUnread(id) {
		t.Errorf("after the tail, the rank is %d, and unread is %t", got, m.isUnread(id))
	}
	if err := shim.CreateMarker(dir, shim.ReadMarkFile); err != nil {
		t.Fatal(err)
	}
	if got := m.examineEnded(id, time.Now()).rank; got != read {
		t.Errorf("after all output, the rank is %d", got)
	}
}

func TestAgeOfCrashedSessionCountsFromItsEnd(t *testing.T) { // R34
	m := &Manager{SessionsDir: t.TempDir(), RuntimeDir: t.TempDir()}
	dir, err := m.makeDirIn(m.SessionsDir, record{ID: wire.NewSessionID()})
	started := time.Now().Add(-2 * maxEndedAge)
	if err := errors.Join(err, os.Chtimes(dir, started, started)); err != nil {
		t.Fatal(err)
	}

	m.sweep(time.Now(), -1)
	if err := shim.CreateMarker(dir, endRecordedFile); err != nil {
		t.Fatalf("the first sweep has deleted the session: %v", err)
	}

	m.sweep(time.Now().Add(maxEndedAge+time.Hour), -1)
	if _, err := os.Stat(dir); err == nil {
		t.Error("the session stays for more than a week")
	}
}

func TestSweepKeepsOldSessionThatMayBeNeeded(t *testing.T) { // R34, R39
	for name, prepare := range map[string]func(dir string) error{
		"ended":           func(string) error { return nil },
		"pending upload":  func(dir string) error { return shim.CreateMarker(dir, shim.UploadFile) },
		"unreadable lock": func(dir string) error { return os.Mkdir(filepath.Join(dir, shim.LockFile), 0o700) },
	} {
		m := &Manager{SessionsDir: t.TempDir(), RuntimeDir: t.TempDir()}
		dir, err := m.makeDirIn(m.SessionsDir, record{ID: wire.NewSessionID()})
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(shim.CreateMarker(dir, endRecordedFile), prepare(dir)); err != nil {
			t.Fatal(err)
		}

		m.sweep(time.Now().Add(2*maxEndedAge), -1)
		if _, err := os.Stat(dir); os.IsNotExist(err) != (name == "ended") {
			t.Errorf("%s: got deleted %t", name, err != nil)
		}
	}
}
