//go:build integration

package released

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/port"
	build "fleet.example/fleet/contrib/test/programs"
)

// TestFirstReleaseRefusesLogWithRemovedEntries checks that a planed which knows no pruning does not open a pruned store.
func TestFirstReleaseRefusesLogWithRemovedEntries(t *testing.T) {
	old, now, dir := First.Need(t).Bin, t.TempDir(), t.TempDir()
	if err := build.Build(now, nil, "planed", "fleet", "fleet-host"); err != nil {
		t.Fatal(err)
	}

	run := func(bin, home, name string, args ...string) (string, int) {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), filepath.Join(bin, name), args...)
		cmd.Env = []string{"HOME=" + filepath.Join(dir, home), "XDG_RUNTIME_DIR=" + port.SocketDir(t), "PATH=" + os.Getenv("PATH"),
			"FLEET_NO_INPUT=1", "FLEET_NO_MUX=1"}
		out, err := cmd.CombinedOutput()
		if cmd.ProcessState == nil {
			t.Fatalf("the command: got %v, want cmd.ProcessState set", err)
		}
		return string(out), cmd.ProcessState.ExitCode()
	}

	must := func(bin, home, name string, args ...string) string {
		t.Helper()
		out, exit := run(bin, home, name, args...)
		if exit != 0 {
			t.Fatalf("%s %v: exit %d: %s", name, args, exit, out)
		}
		return out
	}

	for _, home := range []string{"old", "now"} {
		if err := os.Mkdir(filepath.Join(dir, home), 0o700); err != nil {
			t.Fatal(err)
		}
	}

	addr, err := port.Reserve()
	if err != nil {
		t.Fatal(err)
	}

	data, key, url := filepath.Join(dir, "data"), filepath.Join(dir, "key"), "https://"+addr
	created := must(old, "old", "planed", "init", "--data", data, "--url", url, "--owner", "dana")
	if out, err := exec.Command("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key).CombinedOutput(); err != nil {
		t.Fatalf("ssh-keygen failed: %v, output: %s", err, string(out))
	}

	var log bytes.Buffer
	plane := exec.Command(filepath.Join(now, "planed"), "serve", "--data", data, "--listen", addr)
	plane.Stderr = &log
	if err := plane.Start(); err != nil {
		t.Fatal(err)
	}

	stop := func() { plane.Process.Signal(os.Interrupt); plane.Wait() }
	defer func() { stop() }()

	if err := port.Await(t.Context(), addr); err != nil {
		t.Fatalf("Await failed: %v, %q", err, log.String())
	}

	login := func(printed string) []string {
		_, pin, _ := strings.Cut(printed, "ca_pin")
		return []string{"login", url, "--ca-pin", strings.Fields(pin)[0], "--key", key}
	}

	must(now, "now", "fleet", append(login(created), "--invite-file", filepath.Join(data, "owner.invite"))...)
	// planed opens its status socket after its port, so an open port is not enough for `planed status`. The login
	// above has succeeded, so the socket is open by now.
	status := must(now, "now", "planed", "status", "--data", data)
	must(now, "now", "fleet", login(status)...)
	must(now, "now", "fleet", "audit", "verify")

	copied := filepath.Join(dir, "audit.jsonl")
	must(now, "now", "planed", "audit", "export", "--data", data, copied)
	must(now, "now", "planed", "audit", "prune", "--data", data, "--before", "2", "--exported", copied)
	if out := must(now, "now", "fleet", "audit", "verify"); !strings.Contains(out, "removed the entries up to 1") {
		t.Errorf("the new fleet says: %s", out)
	}
	stop()
	if out, exit := run(old, "old", "planed", "serve", "--data", data, "--listen", addr); exit == 0 || !strings.Contains(out, "newer planed") {
		t.Errorf("the released planed says: exit %d: %s", exit, out)
	}
	must(now, "now", "planed", "check", "--data", data)
}

// TestPrunedLogWorksAcrossVersions upgrades a plane whose audit log a release has pruned. With the latest release, it
// also rolls back and upgrades again. Each planed prunes the log further, and fleet must verify what remains.
func TestPrunedLogWorksAcrossVersions(t *testing.T) {
	Each(t, Since(Second), testPrunedLogWorksAcrossVersions)
}

func testPrunedLogWorksAcrossVersions(t *testing.T, release Release) {
	old, now := release.Need(t), current(t)
	w, plane, _ := newWorkstation(t, old.Bin)
	w.must(old.Fleet(), "login", w.url, "--ca-pin", plane.CAPin, "--invite-file", plane.InviteFile)
	w.stop()
	w.admitMany(4)

	rounds := []string{old.Bin, now}
	if release == Latest {
		rounds = append(rounds, rounds...)
	}

	for round, dir := range rounds {
		fleets := []string{filepath.Join(dir, "fleet")}
		if release == Latest {
			fleets = []string{old.Fleet(), filepath.Join(now, "fleet")}
		}
		w.programs = dir
		planed := filepath.Join(dir, "planed")
		w.must(planed, "check", "--data", w.data)
		w.start()
		w.must(fleets[0], "label", fmt.Sprint("web-000", round), "changed=yes")
		w.stop()

		exported := filepath.Join(w.home, fmt.Sprint("audit", round))
		w.must(planed, "audit", "export", "--data", w.data, exported)
		w.must(planed, "audit", "prune", "--data", w.data, "--before", fmt.Sprint(round+2), "--exported", exported)
		w.start()

		for _, fleet := range fleets {
			if out := w.must(fleet, "audit", "verify"); !strings.Contains(out, fmt.Sprint("removed the entries up to ", round+1)) {
				t.Errorf("round %d: %s says: %s", round, fleet, out)
			}
			if out := w.must(fleet, "ls", "-l", "changed=yes"); strings.Count(out, "web-") != round+1 {
				t.Errorf("round %d: %s lists: %s", round, fleet, out)
			}
		}

		w.stop()
	}

	w.must(filepath.Join(now, "planed"), "check", "--data", w.data)
}
