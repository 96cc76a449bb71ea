//go:build integration

package cli_test

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/pgtest"
	"fleet.example/fleet/contrib/test/released"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/datadir"
	"fleet.example/fleet/planed/store/postgres"
)

func (p *plane) dsnFile(dsn string) string {
	path := filepath.Join(p.dir, "postgres.dsn")
	if err := os.WriteFile(path, []byte(dsn+"\n"), 0o600); err != nil {
		p.t.Fatal(err)
	}
	return path
}

// migrate moves the store of a running plane, and waits until the plane serves again.
func (p *plane) migrate(direction, dsnFile string) (stdout string) {
	p.t.Helper()
	starts := func() int { return strings.Count(p.log.String(), " serving: url=") }
	before := starts()
	stdout = wantExit(p.t, 0, "The store is in", "migrate", direction, p.dir, "--postgres-dsn-file", dsnFile)
	p.until("the plane serves again", func() bool { return starts() > before })

	// That start can also be a late one after an earlier migration. A paused plane answers 503.
	c := p.machineHTTP()
	p.until("the plane is healthy", func() bool {
		resp, err := c.Get(p.url + wire.PathHealthz)
		if err != nil {
			return false
		}
		resp.Body.Close()
		return resp.StatusCode == http.StatusOK
	})

	return stdout
}

// wantExit runs planed, and requires an exit code and a text on standard error.
func wantExit(t *testing.T, code int, text string, args ...string) (stdout string) {
	t.Helper()
	stdout, stderr, exit := planed(t, args...)
	if exit != code || !strings.Contains(stderr, text) || strings.Contains(stdout+stderr, "hunter2") {
		t.Fatalf("planed %s: exit code %d, want %d and %q\n%s%s", strings.Join(args, " "), exit, code, text, stdout, stderr)
	}
	return stdout
}

func TestRunningPlaneMovesToPostgresAndBack(t *testing.T) { // R19, R23
	db, p := pgtest.NewDatabase(t), newPlane(t)
	owner, stays, deleted := p.owner(), p.newBox(), p.newBox()
	stays.receipt = wire.NoReceipt
	for _, b := range []*box{stays, deleted} {
		b.admit(owner, "")
		b.mustCheckIn(dialIfRunning)
	}
	proxy := pgtest.NewProxy(t, db.Server.Addr)
	// Only planed migrate gets this variable. A DSN without a database name therefore works for planed migrate, but
	// not for the plane, which is already running.
	t.Setenv("PGDATABASE", db.Name)
	wantExit(t, fault.Refused, "running planed cannot use",
		"migrate", "--from", p.dir, "--postgres-dsn-file", p.dsnFile(strings.Replace(db.DSN(), "/"+db.Name+"?", "/?", 1)))
	dsn := p.dsnFile(db.DSN(proxy.Addr))

	// killDuring pauses a migration when it sends the given SQL statement, checks that the plane answers 503, and
	// then kills planed migrate.
	killDuring := func(direction, statement string) {
		reached, killed := make(chan struct{}), make(chan struct{})
		reach := sync.OnceFunc(func() { close(reached) })
		proxy.CutIf(func(toServer bool, data []byte) bool {
			if toServer && bytes.Contains(data, []byte(statement)) {
				reach()
				<-killed
			}
			return false
		})
		defer close(killed)

		cmd := exec.Command(binary(), "migrate", direction, p.dir, "--postgres-dsn-file", dsn)
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		defer cmd.Wait()
		defer cmd.Process.Kill()

		select {
		case <-reached:
		case <-time.After(2 * time.Minute):
			t.Fatal("planed migrate did not send", statement)
		}

		p.until("the plane answers 503", func() bool {
			status, body, err := stays.post(wire.PathCheckIn, stays.secret, dialIfRunning)
			if errors.Is(err, syscall.ECONNREFUSED) || err == nil && status != http.StatusServiceUnavailable {
				t.Fatalf("check-in during the move: got status %v, error %v; want success or 503, never a refused connection", status, err)
			}
			return bytes.Contains(body, []byte("moving to another store"))
		})
	}

	killDuring("--from", "ANALYZE")
	p.until("the plane continues with its file", func() bool {
		status, _, _ := stays.post(wire.PathCheckIn, stays.secret, dialIfRunning)
		return status == http.StatusOK
	})

	stays.rotated(2) // the next migration must include this change
	if out := p.migrate("--from", dsn); !strings.Contains(strings.Join(strings.Fields(out), " "), "machine 2 2") {
		t.Errorf(`migrate("--from", dsn): got %v, want a count of 2 machines on both sides`, out)
	}

	stays.rotated(3)
	if _, err := owner.Delete(t.Context(), deleted.id); err != nil {
		t.Fatal(err)
	}
	wantExit(t, 0, "consistent", "check", "--data", p.dir)

	killDuring("--to", "SELECT code, record FROM request")
	p.migrate("--to", dsn)
	stays.mustCheckIn(dialIfRunning)
	if status, _, _ := deleted.checkIn(dialIfRunning); status == http.StatusOK {
		t.Error("the deleted machine is back")
	}
	if stays.receipt == wire.NoReceipt || p.status().StoreRolledBack {
		t.Errorf("the machine must get receipts, and the migrations must not count as a rollback; its receipt is %q", stays.receipt)
	}
	wantExit(t, 0, "consistent", "check", "--data", p.dir)
	if exit := p.term(); exit != 0 {
		t.Errorf("term: got exit %v, p.log %v; want exit 0", exit, p.log)
	}
}

func TestFirstReleaseOpensOnlyCurrentFile(t *testing.T) { // R23
	t.Parallel()
	old, p := released.First.Need(t).Planed(), initPlane(t, filepath.Join(t.TempDir(), "data"))
	dsn := p.dsnFile(pgtest.NewDatabase(t).DSN())
	for _, step := range [][2]string{{"--from", "newer planed"}, {"--to", "are consistent"}} {
		wantExit(t, 0, "", "migrate", step[0], p.dir, "--postgres-dsn-file", dsn)
		if out, _ := exec.Command(old, "check", "--data", p.dir).CombinedOutput(); !strings.Contains(string(out), step[1]) {
			t.Errorf("after migrate %s: %s", step[0], out)
		}
	}
}

func TestStoppedPostgresPlaneCanBeMaintained(t *testing.T) {
	t.Parallel()
	db, p := pgtest.NewDatabase(t), initPlane(t, filepath.Join(t.TempDir(), "data"))
	proxy := pgtest.NewProxy(t, db.Server.Addr)
	proxy.Cut()
	wantExit(t, fault.Usage, "either --from", "migrate")
	wantExit(t, fault.Usage, "fleet:xxxxx@", "migrate", "--from", p.dir, db.DSN())

	for dsn, want := range map[string]string{
		"": "not valid",
		"postgres://fleet:hunter2@127.0.0.1:port/x":                  "not valid",
		"postgres://fleet:hunter2@" + db.Server.Addr + "/" + db.Name: "password authentication failed",
		"postgres://fleet:hunter2@" + proxy.Addr + "/" + db.Name:     "cannot reach the database",
	} {
		wantExit(t, fault.Failure, want, "migrate", "--from", p.dir, "--postgres-dsn-file", p.dsnFile(dsn))
	}

	proxy.Heal()
	dsn := p.dsnFile(db.DSN(proxy.Addr))
	if os.Geteuid() == 0 { // run the commands as root on a directory that belongs to a service account
		os.Chmod(filepath.Dir(filepath.Dir(p.dir)), 0o755)
		os.Chmod(filepath.Dir(p.dir), 0o755)
		filepath.WalkDir(p.dir, func(path string, _ fs.DirEntry, _ error) error { return os.Chown(path, 65534, 65534) })
	}

	wantExit(t, 0, "", "migrate", "--from", p.dir, "--postgres-dsn-file", dsn)
	if st, err := os.Stat(filepath.Join(p.dir, "postgres.json")); err != nil || st.Sys().(*syscall.Stat_t).Uid == 0 {
		t.Fatal("the plane cannot read postgres.json:", err)
	}

	backup, log := filepath.Join(t.TempDir(), "backup"), filepath.Join(t.TempDir(), "log")
	for _, args := range [][]string{{"recover-owner"}, {"audit", "export", log},
		{"audit", "prune", "--before", "2", "--exported", log}, {"check"}, {"ca", "renew"}, {"backup", backup}} {
		wantExit(t, 0, "", append(args, "--data", p.dir)...)
	}

	restoring := []string{"restore", "--data", p.dir, backup, "--accept-lost-deletions"}
	replica, err := postgres.Open(t.Context(), secret.FromString(db.DSN()), postgres.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer replica.Close()
	wantExit(t, fault.Refused, "stop all replicas", restoring...)
	proxy.Cut()
	wantExit(t, fault.Refused, "--database-lost", restoring...)
	if out := wantExit(t, 0, "", append(restoring, "--database-lost")...); !strings.Contains(out, "drop it") {
		t.Errorf(`wantExit: got %q, want text containing "drop it"`, out)
	}
	wantExit(t, 0, "", "migrate", "--from", p.dir, "--postgres-dsn-file", p.dsnFile(pgtest.NewDatabase(t).DSN()))
	wantExit(t, 0, "consistent", "check", "--data", p.dir)
}

func TestServerRestoreCanGiveUpItsDatabase(t *testing.T) {
	p := initPlane(t, filepath.Join(t.TempDir(), "plane"))
	part := wantExit(t, 0, "", "save-part", "--data", p.dir)
	if err := datadir.SetDSNFilePath(p.dir, filepath.Join(p.dir, "lost.dsn")); err != nil {
		t.Fatal(err)
	}

	for _, isLost := range []bool{false, true} {
		cmd := exec.Command(binary(), "restore-part", "--data", p.dir, fmt.Sprintf("--database-lost=%t", isLost))
		cmd.Stdin = strings.NewReader(part)
		if out, err := cmd.CombinedOutput(); (err == nil) != isLost {
			t.Fatalf("--database-lost=%t: %v: %s", isLost, err, out)
		}
	}
	wantExit(t, 0, "consistent", "check", "--data", p.dir)
}
