//go:build integration

package model

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/store"
)

// usual is true if the tests run the default number of schedules.
var usual bool

// parts is the number of subtests that run in parallel. Each runs its share of the
// schedules.
const parts = 2

// TestMain sets the number of schedules, from FLEET_MODEL_SCHEDULES if it is set.
func TestMain(m *testing.M) {
	flag.Parse()
	n := 2000
	usual = os.Getenv("FLEET_MODEL_SCHEDULES") == ""
	if v := os.Getenv("FLEET_MODEL_SCHEDULES"); v != "" {
		var err error
		if n, err = strconv.Atoi(v); err != nil {
			fmt.Fprintln(os.Stderr, "FLEET_MODEL_SCHEDULES is not a number")
			os.Exit(2)
		}
	}

	given := false
	flag.Visit(func(f *flag.Flag) { given = given || f.Name == "rapid.checks" })
	usual = usual && !given
	if !given {
		flag.Set("rapid.checks", strconv.Itoa(n/parts))
	}
	os.Exit(m.Run())
}

// runFewer reduces the number of schedules for the calling test. It is for tests whose schedules take several times
// as long as those of TestOnlyCurrentCredentialsWork.
func runFewer(t *testing.T) {
	if !usual {
		return
	}
	before := flag.Lookup("rapid.checks").Value.String()
	t.Cleanup(func() { flag.Set("rapid.checks", before) })
	n := 250
	flag.Set("rapid.checks", strconv.Itoa(n))
}

// memory returns a directory in memory, where fsync is fast, or an ordinary one if there is
// none. The plane's data needs no real disk: the tests kill the plane, but they do not cut the
// power of its host.
func memory(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("/dev/shm", "fleet-model-")
	if err != nil {
		return t.TempDir()
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

func TestOnlyCurrentCredentialsWork(t *testing.T) { // R16, R20-R23, R25
	base := memory(t)
	for i := range parts {
		t.Run(strconv.Itoa(i+1), func(t *testing.T) {
			t.Parallel()
			rapid.Check(t, func(r *rapid.T) { schedule(t, r, base, newWorld, run) })
		})
	}
}

// A machine uses one credential for a day, and then rotates several times. The plane is then restored from a backup
// that contains only the credential from before these rotations.
func TestMachineReturnsAfterPlaneForgotRotations(t *testing.T) { // R21
	dir := memory(t)
	synctest.Test(t, func(t *testing.T) {
		w, err := newWorld(dir, 1)
		if err != nil {
			t.Fatal(err)
		}

		b := w.boxes[0]
		defer func() {
			b.killAll()
			w.plane.under.Wait()
			w.plane.store.Close()
		}()

		if err := w.install(b, 0); err != nil {
			t.Fatal(err)
		}

		w.start(b)
		synctest.Sleep(25 * time.Hour)

		backup, err := os.ReadFile(w.plane.path())
		if err != nil {
			t.Fatal(err)
		}

		for want := range int64(3) {
			w.ask(b)
			time.Sleep(2 * time.Minute)
			if got := w.row(b.id).Credential.Generation; got != want+3 {
				t.Fatalf("generation %d after %d rotations", got, want+1)
			}
		}

		if err := w.plane.restart(backup); err != nil {
			t.Fatal(err)
		}

		time.Sleep(5 * time.Minute)
		if r := w.row(b.id); r.Credential.Generation != 2 || time.Since(r.LastCheckIn) > time.Minute {
			t.Errorf("the machine did not return: generation %d, last check %v ago", r.Credential.Generation, time.Since(r.LastCheckIn))
		}
	})
}

// schedule runs one schedule in its own synctest bubble.
func schedule(t *testing.T, r *rapid.T, base string, make func(string, int) (*world, error), run func(*rapid.T, *world)) {
	dir, err := os.MkdirTemp(base, "")
	if err != nil {
		r.Fatal(err)
	}
	defer os.RemoveAll(dir)

	// rapid reports a failure as a panic. The panic is caught here and repeated outside of the
	// synctest bubble, where rapid expects it.
	var thrown any
	synctest.Test(t, func(*testing.T) {
		w, err := make(dir, rapid.IntRange(1, 2).Draw(r, "machines"))
		if err != nil {
			thrown = err
			return
		}
		defer func() {
			thrown = recover()
			for _, b := range w.boxes {
				b.killAll()
			}
			w.plane.under.Wait()
			w.plane.store.Close()
		}()

		run(r, w)
	})

	if thrown != nil {
		panic(thrown)
	}
}

func run(r *rapid.T, w *world) {
	must := func(err error) {
		r.Helper()
		if err != nil {
			r.Fatal(err)
		}
	}

	for _, b := range w.boxes {
		must(w.install(b, 0))
		w.start(b)
	}

	all := w.faults(16)
	maps.Copy(all, actions{
		"time passes": func(r *rapid.T) {
			time.Sleep(rapid.SampledFrom([]time.Duration{time.Millisecond, time.Second, 11 * time.Second, 32 * time.Second, 70 * time.Second}).Draw(r, "for"))
		},
		"ask": func(r *rapid.T) {
			w.ask(w.some(r))
		},
		"bad network": func(r *rapid.T) {
			f := rapid.SliceOfN(rapid.Map(rapid.IntRange(0, int(numOutcomes)-1), func(n int) outcome { return outcome(n) }), 1, 6).Draw(r, "fates")
			w.spoil(f)
		},
		"a delayed message arrives": func(r *rapid.T) {
			w.net.mu.Lock()
			n := len(w.net.late)
			w.net.mu.Unlock()
			if n > 0 {
				w.plane.deliver(w.net.release(rapid.IntRange(0, n-1).Draw(r, "message")))
			}
		},
		"plane killed": func(r *rapid.T) {
			if rapid.IntRange(0, 2).Draw(r, "meant") == 0 {
				must(w.plane.kill())
			}
		},
		"restart": func(r *rapid.T) {
			b := w.some(r)
			for _, a := range b.agents {
				a.end(true)
			}
			b.agents = nil
			w.start(b)
		},
		"second agent": func(r *rapid.T) {
			if b := w.some(r); len(b.agents) < 2 {
				w.start(b)
			}
		},
		"no more files": func(r *rapid.T) { w.harm(w.some(r), func(d *disk) { d.unread = !d.unread }) },
		"install": func(r *rapid.T) {
			must(w.install(w.some(r), rapid.IntRange(0, 24).Draw(r, "crash")))
		},
		"delete": func(r *rapid.T) {
			if rapid.IntRange(0, 3).Draw(r, "meant") == 0 {
				w.edit(w.some(r).id, store.MachineChange{Delete: true})
			}
		},
		"": func(r *rapid.T) {
			synctest.Wait()
			rows := w.look()
			for _, b := range w.boxes {
				must(w.holds(rows, b))
			}
			must(w.thief(rows, false))
		},
	})

	r.Repeat(all)
	must(w.thief(w.look(), true))
	healAndConverge(r, w)
}

// healAndConverge ends all faults. Then every machine must reconnect by itself.
func healAndConverge(r *rapid.T, w *world) {
	w.heal()
	time.Sleep(5 * time.Minute)
	generations := map[string]int64{}
	for _, b := range w.boxes {
		row := w.row(b.id)
		if row == nil || !row.Credential.EverAccepted {
			continue
		}

		generations[b.id] = row.Credential.Generation
		st := b.agents[0].store.Status()
		switch {
		case st.State != wire.CredentialOK || st.WriteProblem != "" || st.MachineID != b.id || st.Generation != row.Credential.Generation:
			r.Fatalf("%s does not reconnect: %+v, the plane has generation %d", b.id, st, row.Credential.Generation)
		case !row.PendingRequests.RotateRequestedAt.IsZero() || !row.Credential.StagedSecret.IsZero() || row.Credential.Generation < 2:
			r.Fatalf("%s does not finish its rotation: %+v", b.id, row)
		case time.Since(row.LastCheckIn) > time.Minute:
			r.Fatalf("%s sends no checks", b.id)
		}

		if row.Credential.Generation > b.most {
			r.Fatalf("%s has generation %d, and the requests allow at most %d", b.id, row.Credential.Generation, b.most)
		}
	}

	time.Sleep(2 * time.Minute)
	for id, n := range generations {
		if row := w.row(id); row.Credential.Generation != n {
			r.Fatalf("%s rotates without a request", id)
		}
	}
}
