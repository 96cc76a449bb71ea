//go:build integration

package wallclock_test

import (
	"bytes"
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"fleet.example/fleet/contrib/bench/swarm"
	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/contrib/test/wallclock"
	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/protocol/wire"
)

var bin string

func TestMain(m *testing.M) {
	os.Exit(programs.Main(m, &bin, func(string) error { return nil }))
}

// buildPrograms compiles everything again with another package time, so it waits until a test needs the programs.
var buildPrograms = sync.OnceValue(func() error {
	if err := wallclock.Build(context.Background(), bin, "agentd", "agentd-shim", "planed"); err != nil {
		return err
	}
	return programs.Plugins(bin)
})

// world is a plane and an admitted machine. Each has its own clock.
type world struct {
	t       *testing.T
	plane   *swarm.Plane
	planes  *wallclock.Clock // the plane's clock
	person  *planeclient.Client
	id      string
	clock   *wallclock.Clock // the machine's clock
	data    string
	run     string
	log     programs.Output
	process *exec.Cmd
}

func newWorld(t *testing.T) *world {
	t.Helper()
	if err := buildPrograms(); err != nil {
		t.Fatal(err)
	}

	root, err := os.MkdirTemp("", "fw") // short, because socket paths have a length limit
	if err != nil {
		t.Fatal(err)
	}

	w := &world{t: t, data: filepath.Join(root, "d"), run: filepath.Join(root, "r")}
	t.Cleanup(func() {
		w.kill()
		if w.plane != nil {
			w.plane.Kill()
		}
		if t.Failed() {
			t.Logf("the agent's log:\n%s", w.log.String())
		}
		os.RemoveAll(root)
	})

	for _, d := range []string{w.data, filepath.Join(root, "p"), filepath.Join(root, "m")} {
		if err := os.MkdirAll(d, 0o700); err != nil {
			t.Fatal(err)
		}
	}

	if w.planes, err = wallclock.New(filepath.Join(root, "p")); err != nil {
		t.Fatal(err)
	}
	if w.clock, err = wallclock.New(filepath.Join(root, "m")); err != nil {
		t.Fatal(err)
	}

	w.plane, err = swarm.Prepare(t.Context(), filepath.Join(bin, "planed"), filepath.Join(root, "plane"), 1, "--check-interval", "1s", "--test-floor", "200ms")
	if err != nil {
		t.Fatal(err)
	}

	w.plane.Env = append(os.Environ(), w.planes.Env())
	if err := w.plane.Start(t.Context()); err != nil {
		t.Fatal(err)
	}

	if w.person, err = w.plane.Client(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(w.person.Close)

	doc := w.plane.Credentials()[0]
	w.id = doc.MachineID
	if err := os.Symlink(bin, filepath.Join(w.data, "current")); err != nil {
		t.Fatal(err)
	}

	if err := os.WriteFile(filepath.Join(w.data, "installation"), []byte(strings.Repeat("ab", 16)+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}

	b, err := json.Marshal(doc)
	if err != nil {
		t.Fatal(err)
	}

	if out, err := w.agentd(string(b), "credential", "install"); err != nil {
		t.Fatalf("cannot install the credential: %v: %s", err, out)
	}

	return w
}

func (w *world) agentd(stdin string, args ...string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	cmd := exec.CommandContext(ctx, filepath.Join(bin, "agentd"), append(args, "--data", w.data, "--runtime", w.run)...)
	cmd.Env = append(os.Environ(), w.clock.Env(), "HOME="+w.data)
	cmd.Stdin = strings.NewReader(stdin)
	var errOut bytes.Buffer
	cmd.Stderr = &errOut

	out, err := cmd.Output()
	if err != nil {
		out = errOut.Bytes()
	}

	return out, err
}

// start starts agentd.
func (w *world) start() {
	w.t.Helper()
	w.process = exec.Command(filepath.Join(bin, "agentd"), "run", "--data", w.data, "--runtime", w.run)
	w.process.Env = append(os.Environ(), w.clock.Env(), "HOME="+w.data)
	w.process.Stderr = &w.log
	if err := w.process.Start(); err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) kill() {
	if w.process != nil && w.process.Process != nil {
		w.process.Process.Kill()
		w.process.Wait()
		w.process = nil
	}
}

// w.set moves the machine's clock ahead of the real time by d.
func (w *world) set(d time.Duration) {
	w.t.Helper()
	if err := w.clock.Set(d); err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) await(what string, ok func() bool) {
	w.t.Helper()
	if !programs.Await(2*time.Minute, ok) {
		w.t.Fatalf("timeout while waiting for %s", what)
	}
}

// w.row waits until ok() accepts the plane's record of the machine, and returns the record.
func (w *world) row(what string, ok func(wire.Machine) bool) (m wire.Machine) {
	w.t.Helper()
	w.await(what, func() bool {
		got, err := w.person.Machine(w.t.Context(), w.id)
		m = got
		return err == nil && ok(m)
	})
	return m
}

// w.status waits until ok() accepts the status that agentd reports, and returns the status.
func (w *world) status(what string, ok func(wire.AgentStatus) bool) (s wire.AgentStatus) {
	w.t.Helper()
	w.await(what, func() bool {
		s = wire.AgentStatus{}
		out, err := w.agentd("", "status", "--json")
		return err == nil && json.Unmarshal(out, &s) == nil && ok(s)
	})
	return s
}

func skewed(b wire.Blocker) bool {
	return b.Code == "clock_skew" && b.Detail != "" && b.Remedy != ""
}

func checkedIn(m wire.Machine) bool {
	return m.Presence == wire.Present && m.Accepting && m.Credential.Generation >= 2 && !slices.ContainsFunc(m.Readiness.Blockers, skewed)
}

const (
	day  = 24 * time.Hour
	year = 365 * day
)

// TestWrongClockKeepsIdentity starts a machine with a wrong clock and corrects the clock later.
// agentd reports the wrong clock as a blocker. The plane shows this blocker too, if the machine
// can verify the plane's certificate in spite of the wrong clock. The machine keeps its ID and
// its credential.
func TestWrongClockKeepsIdentity(t *testing.T) { // R21, R22, R27, R30
	for name, off := range map[string]time.Duration{
		"10 minutes ahead": 10 * time.Minute, "10 minutes behind": -10 * time.Minute,
		"a day ahead": day, "a day behind": -day,
		"10 years ahead": 10 * year, "10 years behind": -10 * year,
		"in 1970": time.Until(time.Unix(3600, 0)),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			w.set(off)
			w.start()
			s := w.status("clock_skew at the machine", func(s wire.AgentStatus) bool {
				return s.LastCheckIn != nil && slices.ContainsFunc(s.Blockers, skewed)
			})

			n := 0
			for _, b := range s.Blockers {
				if b.Code == "clock_skew" {
					n++
				}
			}

			if n != 1 || s.Machine != w.id || s.CredentialState == wire.CredentialRevoked {
				t.Errorf("want one blocker for the clock, and a credential that is not revoked, got %+v", s)
			}

			if reached := s.LastCheckIn != nil && s.LastCheckIn.OK; reached {
				m := w.row("clock_skew at the plane", func(m wire.Machine) bool {
					return slices.ContainsFunc(m.Readiness.Blockers, skewed) && m.Credential.Generation >= 2 && m.Presence == wire.Present
				})
				if slices.ContainsFunc(m.Readiness.Blockers, func(b wire.Blocker) bool { return skewed(b) && b.Blocks() }) ||
					m.Lifecycle.State != wire.LifecycleRunning {
					t.Errorf("want a running machine with only a warning, got %+v", m)
				}
			} else if off < 10*time.Minute || !strings.Contains(s.LastCheckIn.Error, "clock") {
				t.Errorf("want a check that failed because of the clock, got %+v", s.LastCheckIn)
			}

			// No machine was admitted or deleted.
			all, err := w.person.Machines(t.Context(), wire.MachineFilter{})
			if err != nil || len(all.Machines) != 1 {
				t.Errorf("want one machine, got %+v, %v", all, err)
			}

			w.set(0)
			m := w.row("the machine to accept work", checkedIn)
			if m.ID != w.id || slices.ContainsFunc(m.Readiness.Blockers, func(b wire.Blocker) bool { return b.Code == "clock_skew" }) {
				t.Errorf("want the same machine without a blocker for the clock, got %+v", m)
			}

			s = w.status("the machine to work again", func(s wire.AgentStatus) bool {
				return s.LastCheckIn != nil && s.LastCheckIn.OK && !slices.ContainsFunc(s.Blockers, skewed)
			})
			if s.Machine != w.id || s.CredentialState != wire.CredentialOK {
				t.Errorf("want the same machine with a working credential, got %+v", s)
			}
		})
	}
}

// TestClockStepDuringRotation changes the machine's clock by up to ten years during each rotation, and then corrects
// it. In one of the rotations, agentd is killed as well.
func TestClockStepDuringRotation(t *testing.T) { // R20, R21, R27
	for name, off := range map[string]time.Duration{
		"10 minutes": 10 * time.Minute, "a day": day, "10 years": 10 * year,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			w.start()
			before := w.row("the first rotation", checkedIn)

			next := filepath.Join(w.data, "credential.next")
			for i, by := range []time.Duration{off, -off, off / 2} {
				if _, err := w.person.QueueMachineRequest(t.Context(), w.id, "rotate"); err != nil {
					t.Fatal(err)
				}

				// Wait until the next secret is on disk. It does not matter whether the plane
				// knows it yet. If the file is already gone, the rotation is over.
				w.await("the next secret", func() bool {
					_, err := os.Lstat(next)
					if err == nil {
						return true
					}
					m, err := w.person.Machine(t.Context(), w.id)
					return err == nil && m.Credential.Generation > before.Credential.Generation
				})

				sign := "the machine slept or its clock was set"
				if i == 1 {
					sign = "agentd is running"
				}

				seen := strings.Count(w.log.String(), sign)
				w.set(by)
				if i == 1 {
					w.kill()
					w.start()
				}

				// agentd must notice the wrong clock before the test corrects it.
				w.await("the step to be noticed", func() bool { return strings.Count(w.log.String(), sign) > seen })
				w.set(0)
				before = w.row("the rotation to end", func(m wire.Machine) bool {
					return m.Credential.Generation > before.Credential.Generation && !m.Credential.NextPending && m.Requests.Rotate == nil && checkedIn(m)
				})
			}

			if s := w.status("the credential to work", func(s wire.AgentStatus) bool {
				return s.LastCheckIn != nil && s.LastCheckIn.OK
			}); s.CredentialState != wire.CredentialOK || s.Machine != w.id {
				t.Errorf("want the same machine with a working credential, got %+v", s)
			}
		})
	}
}

// TestResumeFromSnapshotReportsClock resumes a machine with the old clock of a snapshot,
// so that the plane's certificate is not valid yet. The machine reports the wrong clock
// to the plane, and accepts work as soon as the clock is right.
func TestResumeFromSnapshotReportsClock(t *testing.T) { // R22, R27
	w := newWorld(t)
	w.start()
	w.row("the machine to accept work", checkedIn)

	// The plane shows the new generation before agentd has renamed credential.next, so wait for the rename too.
	w.await("the promotion on disk", func() bool {
		_, err := os.Lstat(filepath.Join(w.data, "credential.next"))
		return os.IsNotExist(err)
	})

	before, err := os.ReadFile(filepath.Join(w.data, "credential"))
	if err != nil {
		t.Fatal(err)
	}

	// SIGSTOP pauses agentd, as when a virtual machine is suspended. The restart of the plane
	// breaks agentd's connections.
	if err := w.process.Process.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	if err := w.plane.Kill(); err != nil {
		t.Fatal(err)
	}

	w.set(-2 * year)
	if err := w.plane.Start(t.Context()); err != nil {
		t.Fatal(err)
	}

	if err := w.process.Process.Signal(syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}

	w.row("clock_skew at the plane", func(m wire.Machine) bool { return slices.ContainsFunc(m.Readiness.Blockers, skewed) })
	if after, err := os.ReadFile(filepath.Join(w.data, "credential")); err != nil || !bytes.Equal(before, after) {
		t.Errorf("the credential has changed: %v", err)
	}

	w.set(0)
	w.status("the machine to work again", func(s wire.AgentStatus) bool {
		return s.LastCheckIn != nil && s.LastCheckIn.OK && !slices.ContainsFunc(s.Blockers, skewed)
	})
	w.row("the machine to accept work", checkedIn)
}

// TestWrongPlaneClockLosesNoMachine sets a wrong clock at the plane. Machines report the
// difference, and continue to check in and rotate.
func TestWrongPlaneClockLosesNoMachine(t *testing.T) { // R19, R22, R27
	for name, off := range map[string]time.Duration{"10 minutes ahead": 10 * time.Minute, "10 minutes behind": -10 * time.Minute} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			w.start()
			before := w.row("the machine to accept work", checkedIn)
			if err := w.planes.Set(off); err != nil {
				t.Fatal(err)
			}

			w.row("a present machine that reports the difference", func(m wire.Machine) bool {
				return m.Presence == wire.Present && slices.ContainsFunc(m.Readiness.Blockers, skewed)
			})
			if _, err := w.person.QueueMachineRequest(t.Context(), w.id, "rotate"); err != nil {
				t.Fatal(err)
			}

			w.row("a rotation", func(m wire.Machine) bool {
				return m.Credential.Generation > before.Credential.Generation && m.Presence == wire.Present
			})
			if err := w.planes.Set(0); err != nil {
				t.Fatal(err)
			}
			w.row("the machine to accept work", checkedIn)
		})
	}
}
