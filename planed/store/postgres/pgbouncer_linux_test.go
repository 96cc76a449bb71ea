//go:build integration

package postgres

import (
	"fmt"
	"net"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/pgtest"
	"fleet.example/fleet/contrib/test/port"
	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/core/secret"
)

// startPgBouncer returns the connection string of a PgBouncer that lends one connection for each transaction.
func startPgBouncer(t *testing.T) string {
	const program = "/usr/sbin/pgbouncer"
	if _, err := os.Stat(program); err != nil {
		t.Skip("PgBouncer is not installed (Debian: package pgbouncer)")
	}

	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}

	db := pgtest.NewDatabase(t)
	direct, err := url.Parse(db.DSN())
	check(err)
	password, _ := direct.User.Password()
	addr, err := port.Reserve()
	check(err)

	_, number, _ := net.SplitHostPort(addr)
	dir, err := os.MkdirTemp("/tmp", "pgbouncer") // the account nobody cannot enter t.TempDir
	check(err)
	t.Cleanup(func() { os.RemoveAll(dir) })

	check(os.Chmod(dir, 0o755))
	file := filepath.Join(dir, "pgbouncer.ini")
	check(os.WriteFile(file, fmt.Appendf(nil, `[databases]
* = host=%s port=%s user=fleet password=%s
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = %s
unix_socket_dir =
auth_type = any
pool_mode = transaction
default_pool_size = 1
`, direct.Hostname(), direct.Port(), password, number), 0o644))

	cmd := exec.Command(program, file)
	var log programs.Output
	cmd.Stderr = &log
	if os.Geteuid() == 0 { // PgBouncer refuses to run as root
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65534, Gid: 65534}}
	}

	check(cmd.Start())
	t.Cleanup(func() {
		cmd.Process.Kill()
		cmd.Wait()
	})

	if !programs.Await(2*time.Minute, func() bool { return strings.Contains(log.String(), "process up") }) {
		t.Fatalf("PgBouncer does not start: %s", &log)
	}

	return db.DSN(addr)
}

func TestErrorBehindPgBouncerNamesSettingThatWorks(t *testing.T) {
	dsn := startPgBouncer(t)
	// The second store finds the prepared statements of the first one.
	openTwice := func(dsn string) error {
		for range 2 {
			s, err := Open(t.Context(), secret.FromString(dsn), Options{CreateIfEmpty: true, longTimeouts: true})
			if err != nil {
				return err
			}
			_, err = s.Tokens(t.Context())
			s.Close()
			if err != nil {
				return err
			}
		}

		return nil
	}

	const setting = "default_query_exec_mode=cache_describe"
	if err := openTwice(dsn + "&" + setting); err != nil {
		t.Errorf("with %s: %v", setting, err)
	}

	// PgBouncer 1.24 and later keep track of prepared statements by default.
	if err := openTwice(dsn); err != nil && !strings.Contains(err.Error(), setting) {
		t.Errorf("the error does not name %s: %v", setting, err)
	} else {
		t.Log(err)
	}

	if err := openTwice(dsn + "&search_path=fleet"); err == nil || !strings.Contains(err.Error(), "ALTER ROLE") {
		t.Errorf("the error for search_path has no remedy: %v", err)
	}
}
