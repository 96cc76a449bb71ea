package released

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/port"
	build "fleet.example/fleet/contrib/test/programs"
)

// TestReleasedProgramsRefuseLogWithRemovedEntries checks what docs/guides/audit.md says about `planed
// audit prune`: after it, the released fleet cannot verify the audit log, and the released
// planed refuses to open the store.
func TestReleasedProgramsRefuseLogWithRemovedEntries(t *testing.T) {
	if testing.Short() {
		t.Skip("building the released programs takes too long for -short")
	}
	old, now, dir := Need(t, "../../.."), t.TempDir(), t.TempDir()
	if err := build.Build(now, nil, "planed", "fleet", "fleet-front", "fleet-host"); err != nil {
		t.Fatal(err)
	}
	run := func(bin, home, name string, args ...string) (string, int) {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), filepath.Join(bin, name), args...)
		cmd.Env = append(os.Environ(), "HOME="+filepath.Join(dir, home), "FLEET_NO_INPUT=1", "FLEET_NO_MUX=1")
		out, err := cmd.CombinedOutput()
		if cmd.ProcessState == nil {
			t.Fatal(err)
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
		t.Fatal(err, string(out))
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
		t.Fatal(err, log.String())
	}
	login := func(printed string) []string {
		_, pin, _ := strings.Cut(printed, "ca_pin")
		return []string{"login", url, "--ca-pin", strings.Fields(pin)[0], "--key", key}
	}
	must(old, "old", "fleet", append(login(created), "--invite-file", filepath.Join(data, "owner.invite"))...)
	// planed opens its status socket after its port, so an open port is not enough for `planed status`. The login
	// above has succeeded, so the socket is open by now.
	status := must(now, "now", "planed", "status", "--data", data)
	must(now, "now", "fleet", login(status)...)
	must(old, "old", "fleet", "audit", "verify")
	must(now, "now", "fleet", "audit", "verify")

	copied := filepath.Join(dir, "audit.jsonl")
	must(now, "now", "planed", "audit", "export", "--data", data, copied)
	must(now, "now", "planed", "audit", "prune", "--data", data, "--before", "2", "--exported", copied)
	if out := must(now, "now", "fleet", "audit", "verify"); !strings.Contains(out, "removed the entries up to 1") {
		t.Errorf("the new fleet says: %s", out)
	}
	if out, exit := run(old, "old", "fleet", "audit", "verify"); exit == 0 || !strings.Contains(out, "entry 2 stands where 1 should") {
		t.Errorf("the released fleet says: exit %d: %s", exit, out)
	}
	stop()
	if out, exit := run(old, "old", "planed", "serve", "--data", data, "--listen", addr); exit == 0 || !strings.Contains(out, "newer planed") {
		t.Errorf("the released planed says: exit %d: %s", exit, out)
	}
	must(now, "now", "planed", "check", "--data", data)
}
