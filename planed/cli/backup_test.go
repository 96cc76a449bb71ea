//go:build integration

package cli_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/planed/datadir"
	"fleet.example/fleet/planed/store"
	"fleet.example/fleet/planed/store/bolt"
)

func TestBackupIntoDirectoryWorksEveryNight(t *testing.T) {
	t.Parallel()
	p := initPlane(t, filepath.Join(t.TempDir(), "data"))
	dir := t.TempDir()
	for range 2 {
		wantExit(t, 0, "", "backup", "--data", p.dir, dir)
	}
	if files, _ := filepath.Glob(filepath.Join(dir, "plane-*.db*")); len(files) != 4 {
		t.Errorf("want two backups and their checksums, got %q", files)
	}
}

func TestBackupOnStandardOutputIsRestoredOnNewHost(t *testing.T) {
	t.Parallel()
	p := newPlane(t)
	box := p.newBox()
	box.admit(p.owner(), "web")
	backup := filepath.Join(t.TempDir(), "backup")
	succeed(t, os.WriteFile(backup, []byte(wantExit(t, 0, "", "backup", "--data", p.dir, "-")), 0o600))
	p.term()

	saved := p.dir
	p.dir = t.TempDir()
	_, hint, exit := planed(t, "restore", "--data", p.dir, "--accept-lost-deletions", backup)
	if exit == 0 || strings.Contains(hint, "planed init") {
		t.Fatalf("exit code %d: %s", exit, hint)
	}
	for _, name := range []string{"plane.json", "root.pem", "intermediate.pem", "intermediate.key"} {
		if !strings.Contains(hint, name) {
			t.Errorf("the hint does not name %s: %s", name, hint)
		}
		succeed(t, os.WriteFile(filepath.Join(p.dir, name), []byte(fileText(t, filepath.Join(saved, name))), 0o600))
	}
	wantExit(t, 0, "", "restore", "--data", p.dir, "--accept-lost-deletions", backup)
	p.start()
	box.mustCheckIn(dialIfRunning)
}

func TestRestoreKnowsRootOfBackup(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		change     func(*store.RootCertInfo) // changes what the backup says
		otherPlane bool
		refusal    string
	}{
		"another plane":                       {func(*store.RootCertInfo) {}, true, "another plane"},
		"another plane, backup without root":  {func(r *store.RootCertInfo) { *r = store.RootCertInfo{} }, true, "another plane"},
		"the same plane, backup without root": {func(r *store.RootCertInfo) { *r = store.RootCertInfo{} }, false, ""},
		"the saved files are outdated":        {rotatedBy(time.Hour), false, "is outdated: the backup requires root"},
		"the root was rotated since":          {rotatedBy(-time.Hour), false, ""},
	} {
		t.Run(name, func(t *testing.T) {
			p := initPlane(t, filepath.Join(t.TempDir(), "data"))
			backup := filepath.Join(t.TempDir(), "backup")
			succeed(t, os.WriteFile(backup, []byte(wantExit(t, 0, "", "backup", "--data", p.dir, "-")), 0o600))
			root, err := datadir.RootCAInfo(p.dir)
			succeed(t, err)
			c.change(&root)
			succeed(t, bolt.CompactAndMarkBackup(backup, time.Now(), root))
			if c.otherPlane {
				p = initPlane(t, filepath.Join(t.TempDir(), "data"))
			}

			restore := []string{"restore", "--data", p.dir, "--accept-lost-deletions", backup}
			if c.refusal == "" {
				wantExit(t, 0, "", restore...)
				return
			}

			if _, said, exit := planed(t, restore...); exit == 0 || !strings.Contains(said, c.refusal) {
				t.Fatalf("exit code %d: %s", exit, said)
			}
			if report := wantExit(t, 0, "", append(restore, "--accept-other-root")...); !strings.Contains(report, "do not trust the root") {
				t.Errorf(`wantExit: got %q, want text containing "do not trust the root"`, report)
			}
		})
	}
}

func rotatedBy(d time.Duration) func(*store.RootCertInfo) {
	return func(r *store.RootCertInfo) {
		r.CAPin = "sha256:other"
		r.ValidFrom = r.ValidFrom.Add(d)
	}
}
