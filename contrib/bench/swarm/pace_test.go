//go:build integration

package swarm

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/pgtest"
	"fleet.example/fleet/planed/datadir"
)

// A machine that was given a long check-in interval may still be waiting for its next check-in when the plane restarts.
// Every planed that starts later must therefore remember the long interval, even if its own interval is shorter.
func TestLongIntervalIsRememberedAndShared(t *testing.T) { // R9
	ctx, dir := t.Context(), t.TempDir()
	ok := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}

	binary, err := Build(ctx, dir, "planed")
	ok(err)
	p, err := Prepare(ctx, binary, filepath.Join(dir, "data"), 600, "--check-rate", "1")
	ok(err)

	serves := func(p *Plane, id string, interval float64) {
		t.Helper()
		ok(p.Start(ctx))
		defer p.Kill()

		client, err := p.Client()
		ok(err)
		defer client.Close()

		ok(Retry(ctx, func() error {
			m, err := client.Machine(ctx, id)
			if err != nil {
				return err
			}
			record, err := os.ReadFile(filepath.Join(p.Dir, datadir.FilePace))
			if m.IntervalS != interval || !strings.Contains(string(record), `"interval_ns":600000000000`) {
				return fmt.Errorf("the interval is %g s, want %g s; the record is %s (%v)", m.IntervalS, interval, record, err)
			}
			return nil
		}))
	}

	id := p.machines[0].MachineID
	serves(p, id, 600)

	// At this interval, the check-ins exceed the default check-in rate. But the plane never lengthens an explicit interval.
	p.flags = []string{"--check-interval", "200ms", "--test-floor", "100ms"}
	serves(p, id, 0.2)

	dsn, err := Migrate(ctx, binary, p.Dir, pgtest.NewDatabase(t).DSN())
	ok(err)
	serves(p, id, 0.2)
	r, err := p.Replica("other", "--postgres-dsn-file", dsn)
	ok(err)
	r.URL, r.Roots, r.session = "https://"+r.Addr, p.Roots, p.session
	serves(r, id, 0.2)
}
