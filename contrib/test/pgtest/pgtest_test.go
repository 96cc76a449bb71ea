//go:build integration

package pgtest

import (
	"errors"
	"net"
	"os"
	"testing"
)

func TestRowSurvivesCrashAndFailover(t *testing.T) {
	d := NewServer(t, Options{})
	p := NewProxy(t, d.Server.Addr)
	_, err := d.Server.SQL(d.DSN(p.Addr), "CREATE TABLE a AS SELECT 7 AS n")
	must(t, err)
	p.Cut()
	if _, err := d.Server.SQL(d.DSN(p.Addr), "SELECT 1"); err == nil {
		t.Error("a statement passed a proxy that was cut")
	}
	must(t, d.Server.Restart())
	standby, err := d.Server.Standby()
	must(t, err)
	defer standby.Close()
	d.Server.Kill()
	must(t, standby.Promote())
	p.Redirect(standby.Addr)
	p.Heal()
	if got, err := standby.SQL(d.DSN(p.Addr), "DELETE FROM a RETURNING n"); got != "7" {
		t.Errorf("the promoted standby returns %q, %v; want 7", got, err)
	}

	standby.lifeline.Close() // simulate the death of this process, which would close the pipe
	must(t, standby.watcher.Wait())
	<-standby.exited
	if c, err := net.Dial("tcp", standby.Addr); err == nil {
		c.Close()
		t.Error("the watcher did not stop the server")
	}
	if _, err := os.Stat(standby.dir); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the watcher did not remove the directory: %v", err)
	}
}
