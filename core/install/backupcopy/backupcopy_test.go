package backupcopy

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"filippo.io/age"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/planehost"
	"fleet.example/fleet/core/protocol/recoverykey"
	"fleet.example/fleet/core/protocol/wire"
)

const pieceBytes = 1000

var errOffline = errors.New("the link is down")

// fakeServer is a server with its backups, and the workstation's directory for them.
type fakeServer struct {
	t         *testing.T
	dir       Dir
	key       recoverykey.Key
	pin       string // of the current root
	latest    wire.BackupPiece
	byVersion map[string][]byte
	pieces    int // how many it has sent
	cutAfter  int // the link breaks after this many pieces, unless it is zero
	// isOtherReplica means that the connection leads to a replica without backups.
	isOtherReplica bool
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newServer(t *testing.T) *fakeServer {
	key, err := recoverykey.New("sha256:1")
	must(t, err)
	s := &fakeServer{t: t, dir: Dir(t.TempDir()), key: key, byVersion: map[string][]byte{}}
	must(t, os.WriteFile(s.dir.path("fleet-recovery.key"), []byte(key.FileContent().Reveal()), 0o600))
	return s
}

func (s *fakeServer) encrypt(recipient string) []byte {
	//lint:ignore SA1019 released programs accept only X25519 keys
	to, err := age.ParseX25519Recipient(recipient)
	must(s.t, err)
	var file bytes.Buffer
	w, err := age.Encrypt(&file, to)
	must(s.t, err)
	w.Write(make([]byte, 5*pieceBytes))
	must(s.t, w.Close())
	return file.Bytes()
}

func (s *fakeServer) offer(content []byte) []byte {
	version := fmt.Sprint(len(s.byVersion) + 1)
	s.byVersion[version] = content
	s.latest = wire.BackupPiece{Latest: &wire.BackupFile{Version: version, CAPin: s.pin,
		Bytes: int64(len(content)), TakenAt: wire.Time{Time: time.Now()}}}
	return content
}

func (s *fakeServer) backUp() []byte { return s.offer(s.encrypt(s.key.AgeRecipient)) }

func (s *fakeServer) Close() { s.isOtherReplica = false }

func (s *fakeServer) LatestBackup(context.Context) (wire.BackupPiece, error) {
	if s.isOtherReplica {
		return wire.BackupPiece{}, nil
	}
	return s.latest, nil
}

func (s *fakeServer) BackupPiece(_ context.Context, version string, offset int64) (wire.BackupPiece, error) {
	if s.cutAfter > 0 && s.pieces >= s.cutAfter {
		return wire.BackupPiece{}, errOffline
	}
	s.pieces++
	content := s.byVersion[version]
	return wire.BackupPiece{Data: content[min(int(offset), len(content)):min(int(offset)+pieceBytes, len(content))]}, nil
}

func (s *fakeServer) fetch() error {
	_, err := s.dir.Fetch(s.t.Context(), s, Options{Automatic: true, PredatesRotation: func(_, pin string) bool { return pin != s.pin }, Notef: s.t.Logf})
	return err
}

func (s *fakeServer) wantLatest(want []byte) {
	s.t.Helper()
	if got, err := os.ReadFile(s.dir.path(LatestFile)); !bytes.Equal(got, want) {
		s.t.Errorf("%s has %d bytes (%v), and is not the expected backup", LatestFile, len(got), err)
	}
}

func (s *fakeServer) backups() (contents [][]byte) {
	paths, _ := filepath.Glob(s.dir.path("*.backup"))
	for _, path := range paths {
		content, err := os.ReadFile(path)
		must(s.t, err)
		contents = append(contents, content)
	}
	return contents
}

func (s *fakeServer) hasCopy(content []byte) bool {
	return slices.ContainsFunc(s.backups(), func(b []byte) bool { return bytes.Equal(b, content) })
}

func TestDownloadResumes(t *testing.T) { // R61
	const piecesPerBackup = 6
	for _, c := range []struct {
		name       string
		meanwhile  func(s *fakeServer)
		wantPieces int
	}{
		{"the same backup", func(*fakeServer) {}, piecesPerBackup},
		{"through another replica", func(s *fakeServer) { s.isOtherReplica = true }, piecesPerBackup},
		{"the next day", func(s *fakeServer) { s.backUp() }, 2 * piecesPerBackup},
		{"after the server has pruned it", func(s *fakeServer) { s.byVersion["2"] = nil; s.backUp() }, 4 + replicaAttempts + piecesPerBackup},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newServer(t)
			good := s.backUp()
			must(t, s.fetch())

			s.backUp()
			s.pieces, s.cutAfter = 0, 4
			if err := s.fetch(); !errors.Is(err, errOffline) || !s.dir.IsIncomplete() {
				t.Fatalf("got %v, want an unfinished download", err)
			}
			s.wantLatest(good)

			s.cutAfter = 0
			c.meanwhile(s)
			must(t, errors.Join(s.fetch(), s.fetch()))
			s.wantLatest(s.byVersion[s.latest.Latest.Version])
			if s.pieces != c.wantPieces || s.dir.IsIncomplete() {
				t.Errorf("got %d pieces, want %d and a finished download", s.pieces, c.wantPieces)
			}
		})
	}
}

func TestUnusableBackupReplacesNothing(t *testing.T) { // R61
	other, err := recoverykey.New("")
	must(t, err)
	for _, c := range []struct {
		name     string
		offer    func(s *fakeServer)
		wantCode string
	}{
		{"truncated", func(s *fakeServer) { s.offer(s.encrypt(s.key.AgeRecipient)[:4000]) }, "backup_unusable"},
		{"not a backup", func(s *fakeServer) { s.offer([]byte("hello")) }, "backup_unusable"},
		{"longer than announced", func(s *fakeServer) { s.backUp(); s.latest.Latest.Bytes-- }, "backup_unusable"},
		{"for another key", func(s *fakeServer) { s.offer(s.encrypt(other.AgeRecipient)) }, planehost.CodeOtherKey},
		{"larger than the disk", func(s *fakeServer) { s.backUp(); s.latest.Latest.Bytes = 1<<63 - 1 }, fault.CodeFailure},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newServer(t)
			good := s.backUp()
			must(t, s.fetch())

			c.offer(s)
			if err := s.fetch(); err == nil || fault.CodeOf(err) != c.wantCode {
				t.Errorf("got %v, want the code %s", err, c.wantCode)
			}
			s.pieces = 0
			if err := s.fetch(); err == nil || s.pieces > 1 {
				t.Errorf("the second attempt took %d pieces (%v), want an early error", s.pieces, err)
			}
			s.wantLatest(good)

			next := s.backUp()
			must(t, s.fetch())
			s.wantLatest(next)
		})
	}
}

func TestCopyNeedsNoKeyAndKeepsUsersFile(t *testing.T) { // R61
	s := newServer(t)
	own := []byte("the user's own download")
	s.backUp()
	must(t, errors.Join(os.Remove(s.dir.path("fleet-recovery.key")), s.fetch(), os.WriteFile(s.dir.path(LatestFile), own, 0o600)))
	for range 4 {
		latest := s.backUp()
		must(t, s.fetch())
		s.wantLatest(latest)
	}
	if !s.hasCopy(own) {
		t.Error("the user's file is gone")
	}
}

func TestServerCannotReplaceWeekOldCopy(t *testing.T) { // R61
	synctest.Test(t, func(t *testing.T) {
		s := newServer(t)
		start := time.Now()
		fetchedAt := map[string]time.Time{}
		for time.Since(start) < 4*Week {
			fetchedAt[string(s.backUp())] = time.Now()
			s.latest.Latest.TakenAt.Time = start.AddDate(100, 0, 0) // the server's times do not count
			must(t, s.fetch())

			copies := s.backups()
			hasWeekOld := slices.ContainsFunc(copies, func(b []byte) bool { return time.Since(fetchedAt[string(b)]) >= Week })
			hasStale := slices.ContainsFunc(copies, func(b []byte) bool { return time.Since(fetchedAt[string(b)]) > 2*Week+24*time.Hour })
			if hasWeekOld != (time.Since(start) >= Week) || hasStale || len(copies) > 3 {
				t.Fatalf("after %v: %d copies, one a week old: %v, one over two weeks old: %v", time.Since(start), len(copies), hasWeekOld, hasStale)
			}
			if newest, _ := s.dir.Newest(); newest.TakenAt.After(time.Now()) {
				t.Fatalf("the copy is from the future: %v", newest.TakenAt)
			}
			time.Sleep(11 * time.Hour)
		}
	})
}

func TestServerCannotReplaceFirstCopyAfterRotation(t *testing.T) { // R61
	synctest.Test(t, func(t *testing.T) {
		s := newServer(t)
		night := func() []byte {
			time.Sleep(24 * time.Hour)
			content := s.backUp()
			must(t, s.fetch())
			return content
		}
		for range 10 {
			night()
		}

		s.pin = "rotated"
		first := night()
		for day := range 7 {
			night()
			if !s.hasCopy(first) || len(s.backups()) > 4 {
				t.Fatalf("day %d: got %d copies, want at most 4 with the first since the rotation", day, len(s.backups()))
			}
		}
		for range 14 {
			night()
		}
		if s.hasCopy(first) {
			t.Error("the first copy since the rotation is never removed")
		}
	})
}

func TestFindPrefersMatchingRoot(t *testing.T) {
	const url = "https://a.example"
	stateDir, earlier, current := t.TempDir(), t.TempDir(), t.TempDir()
	for _, r := range []planehost.SetupRecord{
		{ID: "a", PlaneURL: url, CAPin: "earlier", KeysDir: earlier},
		{ID: "b", PlaneURL: url, CAPin: "current", KeysDir: current},
		{ID: "c", PlaneURL: "https://gone.example", CAPin: "gone", KeysDir: filepath.Join(stateDir, "gone")},
	} {
		r.FirstLoginDone = true
		must(t, r.Save(stateDir))
	}
	first := filepath.Join(current, planehost.FirstBackupFile)
	must(t, errors.Join(os.WriteFile(first, nil, 0o600), os.WriteFile(first+".json", []byte(`{"ca_pin":"current"}`), 0o600)))

	must(t, os.WriteFile(Dir(earlier).path(LatestFile), nil, 0o600))
	must(t, Dir(earlier).writeState(state{Latest: &wire.BackupFile{CAPin: "claimed"}}))

	for _, c := range []struct {
		name, pin string
		urls      []string
		want      string
	}{
		{"the same root", "earlier", []string{url}, earlier},
		{"a new root and URL", "rotated", []string{"https://new.example", url}, current},
		{"a root that only a server has named", "claimed", nil, ""},
		{"another plane", "other", []string{"https://b.example"}, ""},
		{"a directory that was removed", "gone", nil, ""},
	} {
		if got, _ := Find(stateDir, c.urls, func(pin string) bool { return pin == c.pin }); got != Dir(c.want) {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestFailedRemovalRecordsNoDownload(t *testing.T) {
	s := newServer(t)
	must(t, os.MkdirAll(filepath.Join(s.dir.path(partialFile), "obstacle"), 0o700))

	err := s.dir.fetchOne(t.Context(), s, wire.BackupFile{Version: "new", Bytes: 1}, Options{})
	if err == nil || s.dir.IsIncomplete() {
		t.Errorf("got %v and the state %+v, want an error and no download to resume", err, s.dir.readState())
	}
}

func TestFindBroughtKeys(t *testing.T) { // R61
	home, stateDir := t.TempDir(), t.TempDir()
	dirOf := func(name string) string { return filepath.Join(home, "fleet-keys", name) }
	for name, pin := range map[string]string{"renamed": "sha256:1", "a.example-22222222": "sha256:2", "b.example-33333333": "sha256:3"} {
		key, err := recoverykey.New(pin)
		must(t, errors.Join(err, os.MkdirAll(dirOf(name), 0o700)))
		must(t, os.WriteFile(filepath.Join(dirOf(name), "fleet-recovery.key"), []byte(key.FileContent().Reveal()), 0o600))
	}
	other := planehost.SetupRecord{ID: "b", PlaneURL: "https://b.example:8443", KeysDir: dirOf("b.example-33333333"), FirstLoginDone: true}
	must(t, other.Save(stateDir))

	for _, c := range []struct{ name, url, pin, want string }{
		{"the same root", "https://a.example", "sha256:1", dirOf("renamed")},
		{"a new root", "https://a.example", "sha256:9", dirOf("a.example-22222222")},
		{"another plane on the host", "https://b.example", "sha256:9", ""},
		{"another plane", "https://c.example", "sha256:9", ""},
	} {
		if got := FindBroughtKeys(home, stateDir, []string{c.url}, func(pin string) bool { return pin == c.pin }); got != Dir(c.want) {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}
