//go:build integration

package swarm

import (
	"context"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/protocol/wire"
)

// swarmSize returns the number of machines. FLEET_SWARM overrides it.
func swarmSize(t *testing.T) int {
	n := 250
	if v := os.Getenv("FLEET_SWARM"); v != "" {
		var err error
		if n, err = strconv.Atoi(v); err != nil {
			t.Fatal(err)
		}
	}
	return n
}

// TestRotationSurvivesKilledPlane asks many machines to rotate, several times, while their
// plane is killed every two seconds. In the end, every machine is present and has rotated, and
// the plane knows the generation of its credential. No machine has rotated more often than the
// requests allow.
func TestRotationSurvivesKilledPlane(t *testing.T) { // R16, R20, R21
	ctx := t.Context()
	dir := t.TempDir()
	binary, err := Build(ctx, dir, "planed")
	if err != nil {
		t.Fatal(err)
	}
	n := swarmSize(t)
	p, err := Prepare(ctx, binary, filepath.Join(dir, "data"), n, "--test-floor", "200ms", "--check-interval", "2s")
	if err != nil {
		t.Fatal(err)
	}
	if err := p.Start(ctx); err != nil {
		t.Fatal(err)
	}
	defer func() { p.Kill() }()
	s, err := Run(p, 64, 2*time.Second)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Stop()

	client, err := p.Client()
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()

	rotated := func(m wire.Machine) bool {
		return m.Presence == wire.Present && m.Requests.Rotate == nil && !m.Credential.NextPending && m.Credential.Generation > 1
	}
	await(t, client, n, rotated) // wait for the first check-ins, because their responses contain the short interval of this test
	began := time.Now()

	asked := make([]int64, n)
	for range 6 {
		// The kill interrupts some of the requests. The next round repeats them.
		timeoutCtx, cancel := context.WithTimeout(ctx, 2*time.Second)
		ask(timeoutCtx, t, p, s, asked)
		<-timeoutCtx.Done()
		cancel()
		if err := p.Kill(); err != nil {
			t.Fatal(err)
		}
		if err := p.Start(ctx); err != nil {
			t.Fatal(err)
		}
	}

	t.Logf("the plane was killed 6 times in %v; %d checks answered, %d failed", time.Since(began).Round(time.Millisecond), s.Answered.Load(), s.Failed.Load())
	// The plane accepts a generation before the machine makes it the current one, so wait for both.
	machines := byID(s)
	rows := await(t, client, n, func(m wire.Machine) bool {
		return rotated(m) && machines[m.ID].Store.Status().Generation == m.Credential.Generation
	})

	total := int64(0)
	for i, m := range s.Machines {
		row, st := rows[m.ID], m.Store.Status()
		if st.State != wire.CredentialOK || st.Generation != row.Credential.Generation {
			t.Errorf("%s: the plane has generation %d, the machine %+v", m.ID, row.Credential.Generation, st)
		}
		// The machine replaces its first secret by itself. Each request to rotate adds one
		// generation, or two if the machine had already stored the next secret.
		if most := 2 + 2*asked[i]; row.Credential.Generation > most {
			t.Errorf("%s: generation %d after %d requests, want at most %d", m.ID, row.Credential.Generation, asked[i], most)
		}
		total += row.Credential.Generation
	}

	t.Logf("%d machines, %.1f generations each", n, float64(total)/float64(n))
	checkMetrics(t, p)
}

func byID(s *Swarm) map[string]*Machine {
	machines := map[string]*Machine{}
	for _, m := range s.Machines {
		machines[m.ID] = m
	}
	return machines
}

// await waits until ok() accepts every machine, and returns all machines by ID.
func await(t *testing.T, client *planeclient.Client, n int, ok func(wire.Machine) bool) map[string]wire.Machine {
	t.Helper()
	for end := time.Now().Add(8 * time.Minute); ; {
		list, err := client.Machines(t.Context(), wire.MachineFilter{})
		if err != nil {
			t.Fatal(err)
		}

		rows, late, last := map[string]wire.Machine{}, 0, wire.Machine{}
		for _, m := range list.Machines {
			rows[m.ID] = m
			if !ok(m) {
				late++
				last = m
			}
		}

		if late == 0 && len(rows) == n {
			return rows
		}
		if time.Now().After(end) {
			t.Fatalf("%d of %d machines are not in the expected state, for example %+v", late, n, last)
		}

		select {
		case <-time.After(time.Second):
		case <-t.Context().Done():
			t.Fatal(t.Context().Err())
		}
	}
}

// ask() requests one rotation of every machine, but sends no request after ctx has ended. For
// each request, it adds 1 to the machine's entry in `asked`.
func ask(ctx context.Context, t *testing.T, p *Plane, s *Swarm, asked []int64) {
	client, err := p.Client()
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()

	var g errgroup.Group
	g.SetLimit(8)
	for i, m := range s.Machines {
		g.Go(func() error {
			if ctx.Err() == nil {
				// Count the request even if its response is lost, because the plane has
				// possibly recorded it.
				asked[i]++
				client.RequestCredentialRotation(ctx, m.ID, 0, "")
			}
			return nil
		})
	}

	g.Wait()
}

var pending = regexp.MustCompile(`(?m)^fleet_rotations_pending\{state="(requested|staged|stuck)"\} 0$`)

func checkMetrics(t *testing.T, p *Plane) {
	t.Helper()
	resp, err := http.Get("http://" + p.Metrics + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil || len(pending.FindAll(b, -1)) != 3 {
		t.Fatalf("the metrics still count pending rotations: %v", err)
	}
}
