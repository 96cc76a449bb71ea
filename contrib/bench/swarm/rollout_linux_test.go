//go:build integration

package swarm

import (
	"context"
	"crypto/ed25519"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/pgtest"
	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
)

// rollout is a swarm that takes orders, its plane, and a person with the real fleet.
type rollout struct {
	testing.TB
	dir      string
	plane    *Plane
	replicas []*Plane
	swarm    *Swarm
	client   *planeclient.Client
}

func (r *rollout) ok(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

// newRollout starts n machines. With replicas, the plane runs on PostgreSQL behind a balancer.
func newRollout(t testing.TB, n, replicas int, interval time.Duration, run func(context.Context, *Machine, *wire.Order) int) *rollout {
	r := &rollout{TB: t, dir: t.TempDir()}
	r.ok(programs.Build(r.dir, nil, "fleet", "fleet-host", "planed"))
	var err error
	r.plane, err = Prepare(t.Context(), r.dir+"/planed", r.dir+"/data", n, "--test-floor",
		min(interval/2, 10*time.Second).String(), "--check-interval", interval.String())
	r.ok(err)
	if replicas > 0 {
		r.startReplicas(replicas)
	} else {
		r.ok(r.plane.Start(t.Context()))
		t.Cleanup(func() { r.plane.Kill() })
	}

	r.swarm, err = Start(r.plane, Options{Connections: 16, Over: time.Second, Orders: &Orders{Signers: r.newKey(), Run: run}})
	r.ok(err)
	t.Cleanup(r.swarm.Stop)

	r.client, err = r.plane.Client()
	r.ok(err)
	t.Cleanup(r.client.Close)

	r.ok(r.plane.Login(t.Context(), r.getenv))
	known, err := localstate.DirsOf(r.getenv).OpenPlane("")
	r.ok(err)
	for _, m := range r.swarm.Machines {
		r.ok(known.MachineKeys().SaveAudienceKey(m.ID, localstate.AudienceKeyRecord{Value: m.Address().String()}))
	}

	r.awaitPresent(n)
	return r
}

func (r *rollout) startReplicas(n int) {
	dsn, err := Migrate(r.Context(), r.dir+"/planed", r.plane.Dir, pgtest.NewDatabase(r).DSN())
	r.ok(err)
	r.plane.flags = append(r.plane.flags, "--postgres-dsn-file", dsn)
	r.ok(Retry(r.Context(), func() error { return r.plane.Start(r.Context()) })) // the first start creates replica.key
	r.ok(r.plane.Kill())

	var addrs []string
	for i := range n {
		replica, err := r.plane.Replica(fmt.Sprint("r", i))
		r.ok(err)
		r.ok(Retry(r.Context(), func() error { return replica.Start(r.Context()) }))
		r.Cleanup(func() { replica.Kill() })
		r.replicas = append(r.replicas, replica)
		addrs = append(addrs, replica.Addr)
	}

	balancer, err := pgtest.StartBalancer(r.plane.Addr, addrs...)
	r.ok(err)
	r.Cleanup(balancer.Close)
}

// newKey writes the person's private key, and returns the signers of the machines.
func (r *rollout) newKey() artifact.Signers {
	public, private, err := ed25519.GenerateKey(nil)
	r.ok(err)
	block, err := ssh.MarshalPrivateKey(private, "")
	r.ok(err)
	r.ok(os.WriteFile(r.dir+"/key", pem.EncodeToMemory(block), 0o600))
	key, err := ssh.NewPublicKey(public)
	r.ok(err)
	return artifact.Signers{key}
}

func (r *rollout) getenv(name string) string {
	if name == "HOME" {
		return r.dir
	}
	return ""
}

// fleetRun returns a fleet run for all machines.
func (r *rollout) fleetRun(args ...string) *exec.Cmd {
	cmd := exec.CommandContext(r.Context(), filepath.Join(r.dir, "fleet"), append([]string{"run", "--all", "--sign-key", r.dir + "/key"}, args...)...)
	cmd.Env = []string{"HOME=" + r.dir, "FLEET_NO_MUX=1"}
	return cmd
}

func (r *rollout) poll(what string, f func() error) {
	r.Helper()
	ctx, cancel := context.WithTimeout(r.Context(), 3*time.Minute)
	defer cancel()
	if err := lab.Poll(ctx, f); err != nil {
		r.Fatalf("waiting for %s: %v", what, err)
	}
}

func (r *rollout) awaitPresent(n int) {
	r.Helper()
	r.poll("the machines", func() error {
		present, err := r.client.MachineNamesAndIDs(r.Context(), wire.MachineFilter{Presence: wire.Present})
		if err == nil && len(present) != n {
			err = fmt.Errorf("%d are present, not %d", len(present), n)
		}
		return err
	})
}

func (r *rollout) awaitBatch(id, what string, reached func(wire.Batch) bool) (b wire.Batch) {
	r.Helper()
	r.poll(what, func() (err error) {
		if b, err = r.client.Batch(r.Context(), person, id); err == nil && !reached(b) {
			err = fmt.Errorf("%+v", b)
		}
		return err
	})
	return b
}

// The canaries run until the CLI and a replica have been killed. Then they fail.
func TestFailedCanaryStopsRolloutWithoutCLI(t *testing.T) {
	const n, away = 50, 10
	var ran, marked atomic.Int64
	release := make(chan struct{})
	r := newRollout(t, n, 2, time.Second, func(ctx context.Context, _ *Machine, o *wire.Order) int {
		if o.Argv[0] == "mark" {
			marked.Add(1)
			return 0
		}
		ran.Add(1)
		select {
		case <-release:
		case <-ctx.Done():
		}
		return 7
	})
	for _, m := range r.swarm.Machines[:away] {
		m.SwitchOff()
	}
	r.awaitPresent(n - away)

	r.ok(os.WriteFile(r.dir+"/bad.sh", []byte("exit 7\n"), 0o600))
	cli := r.fleetRun("--id", "bad", "--canary", "2", "--max-failed", "1", "--script", r.dir+"/bad.sh")
	r.ok(cli.Start())
	r.awaitBatch("bad", "two canaries", func(b wire.Batch) bool { return b.Counts.All == n && b.Counts.States[wire.OrderRunning] == 2 })
	r.ok(cli.Process.Kill())
	cli.Wait()
	r.ok(r.replicas[0].Kill())
	close(release)
	r.awaitBatch("bad", "the end", func(b wire.Batch) bool { return b.EndedAt != nil })

	// A later order runs only after the earlier one of its machine, so its end shows that no machine is behind.
	for _, m := range r.swarm.Machines[:away] {
		r.swarm.SwitchOn(m)
	}
	if out, err := r.fleetRun("--id", "mark", "--detach", "--", "mark").CombinedOutput(); err != nil {
		t.Fatalf("fleetRun failed: %v, output %s", err, out)
	}
	r.awaitBatch("mark", "every machine", func(b wire.Batch) bool { return b.Counts.Succeeded == n })
	b := r.awaitBatch("bad", "the batch", func(wire.Batch) bool { return true })
	if ran.Load() != 2 || marked.Load() != n || b.State != wire.BatchFailed || b.Counts.ByExitCode[7] != 2 || b.Counts.States[wire.OrderCancelled] != n-2 {
		t.Errorf("%d machines ran the script, and %d the next order: %+v", ran.Load(), marked.Load(), b)
	}
}

func TestRolloutKeepsItsPaceAndReachesSleepers(t *testing.T) {
	const n, away, parallel = 20, 4, 3
	var mu sync.Mutex
	running, most := 0, 0
	full := make(chan struct{}) // the first orders after the canary end only when all slots are occupied
	fill := sync.OnceFunc(func() { close(full) })
	runs := map[string]int{}

	r := newRollout(t, n, 0, time.Second, func(ctx context.Context, m *Machine, _ *wire.Order) int {
		mu.Lock()
		runs[m.ID]++
		running++
		most = max(most, running)
		isCanary := len(runs) == 1
		if running == parallel {
			fill()
		}
		mu.Unlock()

		if !isCanary {
			select {
			case <-full:
			case <-ctx.Done():
			}
		}

		mu.Lock()
		defer mu.Unlock()

		running--
		return 0
	})

	for _, m := range r.swarm.Machines[:away] {
		m.SwitchOff()
	}

	r.awaitPresent(n - away)
	out, err := r.fleetRun("--id", "good", "--canary", "1", "--parallel", fmt.Sprint(parallel), "--", "true").CombinedOutput()
	if exit, ok := errors.AsType[*exec.ExitError](err); !ok || exit.ExitCode() != 8 || !strings.Contains(string(out), "box-0") {
		t.Fatalf("want exit code 8 and the machines that still wait, got %v: %s", err, out)
	}

	for _, m := range r.swarm.Machines[:away] {
		r.swarm.SwitchOn(m)
	}

	r.awaitBatch("good", "every machine", func(b wire.Batch) bool { return b.Counts.Succeeded == n && b.State == wire.BatchDone })
	mu.Lock()
	defer mu.Unlock()

	for id, times := range runs {
		if times != 1 {
			t.Errorf("%s ran the order %d times", id, times)
		}
	}

	if most != parallel || len(runs) != n {
		t.Errorf("%d machines ran the order, at most %d at once", len(runs), most)
	}
}

// BenchmarkSubmitBatch measures fleet run --detach for 5,000 machines, from the start of the program to its end.
func BenchmarkSubmitBatch(b *testing.B) {
	for name, replicas := range map[string]int{"file": 0, "postgres": 1} {
		b.Run(name, func(b *testing.B) {
			r := newRollout(b, 5000, replicas, 30*time.Second, func(context.Context, *Machine, *wire.Order) int { return 0 })
			r.swarm.Stop() // the machines would compete with fleet and the plane for the processors
			for b.Loop() {
				if out, err := r.fleetRun("--detach", "--canary", "2", "--", "true").CombinedOutput(); err != nil {
					b.Fatalf("fleetRun failed: %v, output %s", err, out)
				}
			}
		})
	}
}

// BenchmarkPacedBatch measures fleet run with a command of one second, from the start of the program to its end. The
// plane has the default interval, and SSH reaches no machine. The machines start within one second, so that their check-ins
// come in bursts. The goal is one interval, plus the work and two seconds for each step.
func BenchmarkPacedBatch(b *testing.B) {
	const interval, work = 30 * time.Second, time.Second
	for _, c := range []struct {
		name               string
		machines, replicas int
		flags              []string
	}{
		{"200/file", 200, 0, []string{"--parallel", "10"}},
		{"200/postgres", 200, 2, []string{"--parallel", "10"}},
		{"12/canary", 12, 0, []string{"--canary", "1", "--parallel", "2"}},
	} {
		b.Run(c.name, func(b *testing.B) {
			r := newRollout(b, c.machines, c.replicas, interval, func(context.Context, *Machine, *wire.Order) int {
				time.Sleep(work)
				return 0
			})

			before := r.swarm.Claims.Load()
			for b.Loop() {
				if out, err := r.fleetRun(append(c.flags, "--", "true")...).CombinedOutput(); err != nil {
					b.Fatalf("fleetRun failed: %v, output %s", err, out)
				}
			}

			b.ReportMetric(0, "ns/op")
			b.ReportMetric(b.Elapsed().Seconds()/float64(b.N), "s/batch")
			b.ReportMetric(float64(r.swarm.Claims.Load()-before)/b.Elapsed().Seconds(), "claims/s")
		})
	}
}

// BenchmarkNextStep measures the longest time between the end of one order and the start of the next, in a batch with one slot.
// The plane has the default interval.
func BenchmarkNextStep(b *testing.B) {
	for _, work := range []time.Duration{40 * time.Second, 70 * time.Second} {
		b.Run(work.String(), func(b *testing.B) {
			const machines = 4
			starts := make(chan time.Time, machines)
			r := newRollout(b, machines, 0, 30*time.Second, func(context.Context, *Machine, *wire.Order) int {
				starts <- time.Now()
				time.Sleep(work)
				return 0
			})

			var longest time.Duration
			for b.Loop() {
				if out, err := r.fleetRun("--parallel", "1", "--", "true").CombinedOutput(); err != nil {
					b.Fatalf("fleetRun failed: %v, output %s", err, out)
				}
				previous := <-starts
				for range machines - 1 {
					start := <-starts
					longest = max(longest, start.Sub(previous)-work)
					previous = start
				}
			}

			b.ReportMetric(0, "ns/op")
			b.ReportMetric(longest.Seconds(), "s/step")
		})
	}
}
