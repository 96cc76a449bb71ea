package sdk_test

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"fleet.example/fleet/plugins/sdk"
	"fleet.example/fleet/plugins/sdk/sdktest"
)

func TestStartScriptRunsGuardAndPassesArgumentsExactly(t *testing.T) {
	const awkward = `a 'b' "c" $HOME \ * ;`
	dir := filepath.Join(t.TempDir(), awkward)
	spec := sdk.Spec{Name: "x", Scope: sdk.ScopeUser, User: "dana", Argv: []string{"/bin/sh", "-c", `printf %s "$0"`, awkward},
		DataDir: dir, RuntimeDir: dir, LogFile: dir + "/log", Latch: dir + "/latch"}
	script, err := sdk.StartScript(sdk.Facts{}, spec)
	if err := errors.Join(err, os.Mkdir(dir, 0o700), os.WriteFile(spec.GuardFile(), []byte(`echo "$@"; exit 1`), 0o600)); err != nil {
		t.Fatal(err)
	}

	if out, err := exec.Command("/bin/sh", "-c", string(script)).CombinedOutput(); err != nil {
		t.Fatalf("/bin/sh failed: %v, output %s", err, out)
	}
	if log, _ := os.ReadFile(spec.LogFile); string(log) != "starting\nended KILL\n"+awkward+"ended 0\n" {
		t.Errorf("the log contains %q", log)
	}
}

func TestStartScriptTellsGuardHowAgentEnded(t *testing.T) { // R29
	// The agent prints its process ID to a pipe, which reaches its end once the agent and the script are gone.
	const agent = `trap 'exit 0' TERM; trap 'exit 2' ABRT; echo $$ >&3; while :; do sleep 0.05 3>&-; done`
	for _, c := range []struct {
		name     string
		toScript bool
		signal   syscall.Signal
		want     string
	}{
		{"the agent is killed", false, syscall.SIGKILL, "ended 137"},
		{"the agent crashes", false, syscall.SIGABRT, "ended 2"},
		{"the service is stopped", true, syscall.SIGTERM, "ended 0"},
		{"the service is killed", true, syscall.SIGKILL, "ended KILL"},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			spec := sdk.Spec{Name: "x", Scope: sdk.ScopeUser, User: "dana", Argv: []string{"/bin/sh", "-c", agent},
				DataDir: dir, RuntimeDir: dir, LogFile: dir + "/log", Latch: dir + "/latch"}
			script, err := sdk.StartScript(sdk.Facts{}, spec)
			r, w, pipeErr := os.Pipe()
			if err := errors.Join(err, pipeErr, os.WriteFile(spec.GuardFile(), []byte(`echo "$@" >"$0.last"`), 0o600)); err != nil {
				t.Fatal(err)
			}
			defer r.Close()

			// The script defines its traps just before it first waits.
			cmd := exec.CommandContext(t.Context(), "/bin/sh", "-c", strings.Replace(string(script), "while signalled=;", "echo 0 >&3; while signalled=;", 1))
			cmd.Env = append(os.Environ(), "NOTIFY_SOCKET=/inherited/from/supervisor")
			cmd.ExtraFiles = []*os.File{w}
			if err := errors.Join(cmd.Start(), w.Close(), r.SetReadDeadline(time.Now().Add(time.Minute))); err != nil {
				t.Fatal(err)
			}

			var first, second int
			if _, err := fmt.Fscan(r, &first, &second); err != nil {
				t.Fatal(err)
			}
			pid := first + second
			if c.toScript {
				pid = cmd.Process.Pid
			}
			if err := syscall.Kill(pid, c.signal); err != nil {
				t.Fatal(err)
			}

			if _, err := io.ReadAll(r); err != nil {
				t.Fatalf("a process is left: %v", err)
			}
			cmd.Wait()
			if last, _ := os.ReadFile(spec.GuardFile() + ".last"); string(last) != c.want+"\n" {
				t.Errorf("the guard last heard %q, want %q", last, c.want)
			}
		})
	}
}

func TestCheckNamesEveryBadField(t *testing.T) {
	spec := sdktest.NewHost().Spec(sdk.ScopeSystem)
	if err := spec.Check(); err != nil {
		t.Fatal(err)
	}

	spec.Name = "../x"
	spec.Latch = "relative"
	spec.Argv = append(spec.Argv, "a\nb")

	err := spec.Check()
	for _, field := range []string{"Spec.Name", "Spec.Latch", "Spec.Argv"} {
		if !errors.Is(err, sdk.ErrInvalid) || !strings.Contains(err.Error(), field) {
			t.Errorf("%s is missing in %v", field, err)
		}
	}
}
