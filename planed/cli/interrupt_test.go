//go:build integration

package cli_test

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/pgtest"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

func TestInterruptedMigrationLeavesPlaneServing(t *testing.T) {
	db, p := pgtest.NewDatabase(t), newPlane(t)
	box := p.newBox()
	box.admit(p.owner(), "")
	proxy := pgtest.NewProxy(t, db.Server.Addr)
	dsn := p.dsnFile(db.DSN(proxy.Addr))
	for _, c := range []struct{ direction, statement string }{
		{"--from", "ANALYZE"},
		{"--to", "SELECT code, record FROM request"},
	} {
		for _, sig := range []syscall.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP} {
			stderr, exit := signalAt(t, proxy, c.statement, sig, "migrate", c.direction, p.dir, "--postgres-dsn-file", dsn)
			if exit != fault.Interrupted || !strings.Contains(stderr, "interrupted") || !strings.Contains(stderr, "run the same command again") {
				t.Errorf("%s, %v: exit code %d: %s", c.direction, sig, exit, stderr)
			}
			p.until("the plane serves again", func() bool {
				status, _, _ := box.post(wire.PathCheckIn, box.secret, dialIfRunning)
				return status == http.StatusOK
			})
		}
		p.migrate(c.direction, dsn)
	}
}

// signalAt runs planed, and signals it when it sends an SQL statement. The statement is held until planed has reacted.
func signalAt(t *testing.T, proxy *pgtest.Proxy, statement string, sig syscall.Signal, args ...string) (stderr string, exit int) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()

	reached, reacted := make(chan struct{}), make(chan struct{})
	reach := sync.OnceFunc(func() { close(reached) })
	proxy.CutIf(func(toServer bool, data []byte) bool {
		if toServer && bytes.Contains(data, []byte(statement)) {
			reach()
			<-reacted
		}
		return false
	})

	// A child inherits ignored signals, as when the tests run under nohup, but not caught ones.
	caught := make(chan os.Signal, 1)
	signal.Notify(caught, sig)
	defer signal.Stop(caught)

	cmd := exec.CommandContext(ctx, binary(), args...)
	pipe, err := cmd.StderrPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}

	select {
	case <-reached:
		cmd.Process.Signal(sig)
	case <-ctx.Done():
	}

	lines := bufio.NewReader(pipe)
	first, _ := lines.ReadString('\n')
	close(reacted)
	rest, _ := io.ReadAll(lines)
	cmd.Wait()
	return first + string(rest), cmd.ProcessState.ExitCode()
}
