package plain

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/contrib/test/world"
	"fleet.example/fleet/plugins/sdk"
	"fleet.example/fleet/plugins/sdk/conformance"
)

// fakeCrontab simulates the program crontab. It stores the lines in a file and prints the same
// messages as the real program.
const fakeCrontab = `tab=$(dirname "$0")/../state/crontab
case $1 in
-l) [ -f "$tab" ] || { echo "no crontab for $USER" >&2; exit 1; }; cat "$tab" ;;
-r) rm "$tab" ;;
-) cat >"$tab" ;;
esac
`

func newWorld(t testing.TB, data string) *world.World {
	w := world.New(t, data)
	w.Bin("crontab", fakeCrontab)
	t.Cleanup(func() { // stop the agent if a failed test left it running
		if _, err := os.Stat(supervisorScriptPath(w.Spec())); err == nil {
			_ = Manager{}.Stop(context.Background(), w.Host, w.Spec())
		}
	})
	return w
}

func within(t testing.TB, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), d)
	t.Cleanup(cancel)
	return ctx
}

func TestPassesConformanceChecks(t *testing.T) { // R29, R34
	for _, data := range []string{"plain", `it's "odd" $HOME \ dir;é`} {
		w := newWorld(t, data)
		for _, c := range conformance.Service(within(t, 2*time.Minute), Manager{}, w.Env(Describe("1"))) {
			t.Run(data+"/"+c.Name, func(t *testing.T) { c.Report(t) })
		}
		w.Ran()
	}
}

func start(t *testing.T, w *world.World) sdk.Status {
	t.Helper()
	ctx := within(t, time.Minute)
	r, err := Manager{}.Render(ctx, w.Host.HostFacts, w.Spec())
	if err != nil {
		t.Fatal(err)
	}

	if err := w.Write(r.Files); err != nil {
		t.Fatal(err)
	}
	if err := (Manager{}).Start(ctx, w.Host, w.Spec()); err != nil {
		t.Fatal(err)
	}

	return untilReady(t, w)
}

// untilReady waits until the agent is running and has written to the file "runs". The status alone is not enough: it
// is "running" as soon as the supervisor has forked, which can be before the agent has set its trap.
func untilReady(t *testing.T, w *world.World) sdk.Status {
	t.Helper()
	return until(t, w, func(s sdk.Status) bool {
		runs, _ := os.ReadFile(filepath.Join(w.Data, "runs"))
		return s.State == sdk.StateRunning && len(runs) > 0
	})
}

// readyAndIdle is the last part of a fake agent's script. It writes the file that untilReady waits for, and then
// sleeps forever.
const readyAndIdle = `echo >>"$(dirname "$0")/runs"
while :; do sleep 0.1; done
`

func until(t *testing.T, w *world.World, ok func(sdk.Status) bool) sdk.Status {
	t.Helper()
	var st sdk.Status
	for end := time.Now().Add(30 * time.Second); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
		var err error
		if st, err = (Manager{}).Status(within(t, 30*time.Second), w.Host, w.Spec()); err != nil {
			t.Fatal(err)
		}
		if ok(st) {
			return st
		}
	}

	t.Fatalf("status stays %+v", st)
	return st
}

func TestKilledAgentIsRestarted(t *testing.T) { // R29
	w := newWorld(t, "plain")
	st := start(t, w)
	if err := syscall.Kill(st.PID, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	back := until(t, w, func(s sdk.Status) bool { return s.State == sdk.StateRunning && s.PID != st.PID })
	if back.LastExit == nil || *back.LastExit != 137 {
		t.Errorf("last exit %v, want 137", back.LastExit)
	}
}

func TestAgentStaysDownAfterExitZero(t *testing.T) {
	w := newWorld(t, "plain")
	st := start(t, w)
	if err := syscall.Kill(st.PID, syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}

	down := until(t, w, func(s sdk.Status) bool { return s.State == sdk.StateStopped })
	if down.LastExit == nil || *down.LastExit != 0 {
		t.Errorf("got down %+v, want down.LastExit set and *down.LastExit = 0", down)
	}

	if runs, _ := os.ReadFile(filepath.Join(w.Data, "runs")); strings.Count(string(runs), "\n") != 1 {
		t.Errorf("the agent was started again: %q", runs)
	}
}

func TestNewSupervisorAdoptsRunningAgent(t *testing.T) {
	w := newWorld(t, "plain")
	st := start(t, w)
	b, err := os.ReadFile(filepath.Join(w.Data, "service", "fleet-agent.pid"))
	if err != nil {
		t.Fatal(err)
	}

	super, _ := strconv.Atoi(strings.Fields(string(b))[0])
	if err := syscall.Kill(super, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}

	if err := (Manager{}).Start(within(t, 30*time.Second), w.Host, w.Spec()); err != nil {
		t.Fatal(err)
	}
	if again := until(t, w, func(s sdk.Status) bool { return s.State == sdk.StateRunning }); again.PID != st.PID {
		t.Errorf("process %d was replaced by %d", st.PID, again.PID)
	}
	if err := (Manager{}).Stop(within(t, 30*time.Second), w.Host, w.Spec()); err != nil {
		t.Fatal(err)
	}

	until(t, w, func(s sdk.Status) bool { return s.State == sdk.StateStopped })
	if b, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", st.PID)); err == nil && !strings.Contains(string(b), ") Z ") {
		t.Errorf("the agent still runs after the stop: %s", b)
	}
}

func TestReusedProcessIDIsNotMistakenForAgent(t *testing.T) {
	w := newWorld(t, "plain")
	start(t, w)
	if err := (Manager{}).Stop(within(t, 30*time.Second), w.Host, w.Spec()); err != nil {
		t.Fatal(err)
	}

	other := exec.Command("sleep", "60")
	if err := other.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = other.Process.Kill(); _ = other.Wait() }()

	// Simulate PID reuse: write PID files that contain the process ID of the unrelated sleep process, but a different
	// start time.
	line := strconv.Itoa(other.Process.Pid) + " 00000000-0000-0000-0000-000000000000:12345\n"
	for _, n := range []string{"pid", "child"} {
		if err := os.WriteFile(filepath.Join(w.Data, "service", "fleet-agent."+n), []byte(line), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	if st := until(t, w, func(sdk.Status) bool { return true }); st.State == sdk.StateRunning || st.PID != 0 {
		t.Errorf("got %+v, want st.State other than sdk.StateRunning and st.PID = 0", st)
	}
	if err := (Manager{}).Stop(within(t, 30*time.Second), w.Host, w.Spec()); err != nil {
		t.Fatal(err)
	}
	if err := other.Process.Signal(syscall.Signal(0)); err != nil {
		t.Error("stop killed a process that is not the agent")
	}

	if st := start(t, w); st.PID == other.Process.Pid {
		t.Error("start mistook the process for the agent")
	}
}

func TestConcurrentStartsRunOneAgent(t *testing.T) {
	w := newWorld(t, "plain")
	ctx := within(t, time.Minute)
	r, err := Manager{}.Render(ctx, w.Host.HostFacts, w.Spec())
	if err != nil {
		t.Fatal(err)
	}

	if err := w.Write(r.Files); err != nil {
		t.Fatal(err)
	}

	errs := make(chan error, 10)
	for range cap(errs) {
		go func() { errs <- Manager{}.Start(ctx, w.Host, w.Spec()) }()
	}

	for range cap(errs) {
		if err := <-errs; err != nil {
			t.Error(err)
		}
	}

	untilReady(t, w)
	if runs, _ := os.ReadFile(filepath.Join(w.Data, "runs")); strings.Count(string(runs), "\n") != 1 {
		t.Errorf("the agent was started %d times", strings.Count(string(runs), "\n"))
	}
}

func TestStopKeepsSessions(t *testing.T) { // R34
	tier.NeedLinux(t) // the script uses setsid(1)
	w := newWorld(t, "plain")
	w.Program(filepath.Join(w.Data, "agentd"),
		"trap 'exit 0' TERM\nsetsid sleep 300 </dev/null >/dev/null 2>&1 &\necho $! >\"$(dirname \"$0\")/session\"\n"+readyAndIdle)
	start(t, w)

	b, err := os.ReadFile(filepath.Join(w.Data, "session"))
	if err != nil {
		t.Fatal(err)
	}

	session, _ := strconv.Atoi(strings.TrimSpace(string(b)))
	defer syscall.Kill(session, syscall.SIGKILL)

	if err := (Manager{}).Stop(within(t, 30*time.Second), w.Host, w.Spec()); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Kill(session, 0); err != nil {
		t.Error("stop killed the process of a session")
	}
}

func TestStopKillsAgentThatIgnoresSignals(t *testing.T) {
	w := newWorld(t, "plain")
	w.Program(filepath.Join(w.Data, "agentd"), "trap '' TERM\n"+readyAndIdle)
	start(t, w)
	began := time.Now()
	if err := (Manager{}).Stop(within(t, 2*time.Minute), w.Host, w.Spec()); err != nil {
		t.Fatal(err)
	}
	if took := time.Since(began); took < 4*time.Second {
		t.Errorf("the stop took %v; the timeout is 5 s", took)
	}
}

func TestOtherCrontabLinesStayUnchanged(t *testing.T) {
	const others = "# my own\nMAILTO=me\n\n*/5 * * * * echo 100\\% done\n@reboot /bin/other # fleet:beef\n"
	w := newWorld(t, "plain")
	tab := filepath.Join(w.Dir, "state", "crontab")
	if err := os.WriteFile(tab, []byte(others), 0o600); err != nil {
		t.Fatal(err)
	}

	ctx, s := within(t, time.Minute), w.Spec()
	for range 2 {
		if err := (Manager{}).Enable(ctx, w.Host, s); err != nil {
			t.Fatal(err)
		}
	}

	line, err := rebootCronLine(s)
	if err != nil {
		t.Fatal(err)
	}

	if b, _ := os.ReadFile(tab); string(b) != others+line+"\n" {
		t.Errorf("crontab: got %q, want the other lines followed by the agent's", b)
	}
	if err := (Manager{}).Disable(ctx, w.Host, s); err != nil {
		t.Fatal(err)
	}
	if b, _ := os.ReadFile(tab); string(b) != others {
		t.Errorf("crontab: got %q, want only the other lines", b)
	}
}

func TestUnreadableCrontabIsNotWritten(t *testing.T) {
	w := newWorld(t, "plain")
	wrote := filepath.Join(w.Dir, "state", "wrote")
	w.Bin("crontab", "[ \"$1\" = -l ] || touch "+wrote+"\necho 'half a line'\necho 'disk error' >&2\nexit 1\n")
	ctx := within(t, time.Minute)
	if err := (Manager{}).Enable(ctx, w.Host, w.Spec()); !errors.Is(err, sdk.ErrUnsupported) || !strings.Contains(err.Error(), "disk error") {
		t.Errorf(`Enable: got %v, want sdk.ErrUnsupported and an error containing "disk error"`, err)
	}
	if _, err := os.Stat(wrote); err == nil {
		t.Error("the crontab was written")
	}
}

// unwritable has shell scripts that simulate crontab programs with known failures.
var unwritable = map[string]string{
	"no spool":      "echo 'crontabs: No such file or directory' >&2\nexit 1\n",
	"no permission": "[ \"$1\" = - ] || { cat \"$tab\"; exit; }\necho '/var/spool/cron/: mkstemp: Permission denied' >&2\nexit 1\n",
	"full disk":     "[ \"$1\" = - ] || { cat \"$tab\"; exit; }\necho 'crontab: crontabs/tmp.x: No space left on device' >&2\nexit 1\n",
	"not allowed":   "echo 'You (dana) are not allowed to use this program (crontab)' >&2\nexit 1\n",
	"silent":        "[ \"$1\" = - ] || cat \"$tab\"\n",
	"absent":        "",
	// This crontab program loses most of its input the first time, and works the second time.
	"torn": "[ \"$1\" = - ] || { cat \"$tab\"; exit; }\n" +
		"[ -e \"$tab.tore\" ] || { head -c 9 >\"$tab\"; touch \"$tab.tore\"; echo 'No space left on device' >&2; exit 1; }\ncat >\"$tab\"\n",
}

func TestUnwritableCrontabDoesNotPreventStart(t *testing.T) { // R30
	const others = "# my own\nMAILTO=me\n*/5 * * * * echo 100\\% done\n"
	for name, body := range unwritable {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, "plain")
			w.Bin("crontab", "tab=$(dirname \"$0\")/../state/crontab\n"+body)
			if body == "" {
				if err := os.Remove(filepath.Join(w.Dir, "bin", "crontab")); err != nil {
					t.Fatal(err)
				}
				w.Host.PathEnvOverride = filepath.Join(w.Dir, "bin") + ":" + withoutCrontab(t)
			}

			tab := filepath.Join(w.Dir, "state", "crontab")
			if err := os.WriteFile(tab, []byte(others), 0o600); err != nil {
				t.Fatal(err)
			}

			ctx, s := within(t, time.Minute), w.Spec()
			err := Manager{}.Enable(ctx, w.Host, s)
			if !errors.Is(err, sdk.ErrUnsupported) || strings.Contains(err.Error(), "\n") {
				t.Errorf("enable: %v", err)
			}

			t.Log(err)
			if b, _ := os.ReadFile(tab); string(b) != others {
				t.Errorf("the crontab became %q", b)
			}

			if st := start(t, w); st.AtBoot {
				t.Error("the status reports a start at boot")
			}
			if err := (Manager{}).Disable(ctx, w.Host, s); err != nil {
				t.Errorf("disable: %v", err)
			}
			if b, _ := os.ReadFile(tab); string(b) != others {
				t.Errorf("the crontab became %q", b)
			}
		})
	}
}

// withoutCrontab returns a PATH with the system's programs except crontab.
func withoutCrontab(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	for _, from := range []string{"/usr/bin", "/bin"} {
		all, err := os.ReadDir(from)
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range all {
			if e.Name() != "crontab" {
				_ = os.Symlink(filepath.Join(from, e.Name()), filepath.Join(dir, e.Name()))
			}
		}
	}

	return dir
}

func TestFailedCrontabCleanupIsReported(t *testing.T) {
	w := newWorld(t, "plain")
	ctx, s := within(t, time.Minute), w.Spec()
	if err := (Manager{}).Enable(ctx, w.Host, s); err != nil {
		t.Fatal(err)
	}

	start(t, w)
	w.Bin("crontab", "[ \"$1\" != -l ] || exec cat \"$(dirname \"$0\")/../state/crontab\"\necho 'read-only file system' >&2\nexit 1\n")
	if err := (Manager{}).Disable(ctx, w.Host, s); err == nil || !strings.Contains(err.Error(), "read-only file system") {
		t.Errorf(`Disable: got %v, want an error containing "read-only file system"`, err)
	}

	if st := until(t, w, func(s sdk.Status) bool { return s.State == sdk.StateStopped }); !st.AtBoot {
		t.Error("the status reports that the line was removed")
	}
}

func TestDisableFailsWhileCrontabMayStartTheService(t *testing.T) {
	w := newWorld(t, "plain")
	ctx, s := within(t, time.Minute), w.Spec()
	if err := (Manager{}).Enable(ctx, w.Host, s); err != nil {
		t.Fatal(err)
	}

	crontab := filepath.Join(w.Dir, "bin", "crontab")
	works, err := os.ReadFile(crontab)
	if err != nil {
		t.Fatal(err)
	}

	w.Bin("crontab", "echo 'disk error' >&2\nexit 1\n")
	if err := (Manager{}).Disable(ctx, w.Host, s); err == nil || !strings.Contains(err.Error(), "disk error") {
		t.Errorf("the @reboot line remains, but Disable returned %v", err)
	}

	if err := os.WriteFile(crontab, works, 0o755); err != nil {
		t.Fatal(err)
	}

	for range 2 {
		if err := (Manager{}).Disable(ctx, w.Host, s); err != nil {
			t.Error(err)
		}
	}
}

func TestCronLineStartsTheService(t *testing.T) {
	w := newWorld(t, "plain it's")
	start(t, w)
	if err := (Manager{}).Stop(within(t, 30*time.Second), w.Host, w.Spec()); err != nil {
		t.Fatal(err)
	}

	line, err := rebootCronLine(w.Spec())
	if err != nil {
		t.Fatal(err)
	}

	cmd := exec.Command("/bin/sh", "-c", strings.TrimPrefix(line, "@reboot "))
	cmd.Env = []string{"HOME=/", "PATH=/usr/bin:/bin"}
	if out, err := cmd.CombinedOutput(); err != nil || len(out) > 0 {
		t.Fatalf("/bin/sh: got error %v, output %s; want empty output and no error", err, out)
	}
	until(t, w, func(s sdk.Status) bool { return s.State == sdk.StateRunning })
}

func TestScriptIsPortable(t *testing.T) {
	w := newWorld(t, "plain")
	r, err := Manager{}.Render(within(t, time.Second), w.Host.HostFacts, w.Spec())
	if err != nil {
		t.Fatal(err)
	}

	if err := w.Write(r.Files); err != nil {
		t.Fatal(err)
	}

	for _, sh := range [][]string{{"dash"}, {"bash", "--posix"}, {"busybox", "sh"}, {"mksh"}} {
		if p, err := exec.LookPath(sh[0]); err == nil {
			if out, err := exec.Command(p, append(sh[1:], "-n", r.Files[0].Path)...).CombinedOutput(); err != nil {
				t.Errorf("%v: the command failed: %s", sh, out)
			}
		}
	}

	if p, err := exec.LookPath("shellcheck"); err == nil {
		if out, err := exec.Command(p, "-s", "sh", r.Files[0].Path).CombinedOutput(); err != nil {
			t.Errorf("shellcheck: %s", out)
		}
	}
}

// FuzzArgv checks that the script starts the program with exactly the arguments of the spec,
// or that Render refuses the spec.
func FuzzArgv(f *testing.F) {
	for _, s := range []string{"a b", `'"$HOME`, "`id`", "%", "é", "-n", "", "\\", "*", "a\nb"} {
		f.Add(s, s)
	}

	f.Fuzz(func(t *testing.T, dir, arg string) {
		s := sdk.Spec{
			Name: "x", Scope: sdk.ScopeUser, User: "u", Argv: []string{"/bin/printf", `%s\0`, dir, arg},
			DataDir: "/d/" + dir, LogFile: "/d/l" + dir, Latch: "/d/t" + arg, StopTimeout: time.Second,
		}

		r, err := Manager{}.Render(context.Background(), sdk.Facts{}, s)
		if err != nil {
			return
		}

		// Run the part of the script that Render generates, print its variables and call its
		// function agent().
		head, _, _ := strings.Cut(string(r.Files[0].Content), "# This script")
		out, err := exec.Command("/bin/sh", "-c", head+"printf '%s\\0' \"$state\" \"$log\" \"$latch\"\nagent").Output()
		if err != nil {
			t.Fatal(err)
		}

		want := []string{filepath.Join(s.DataDir, "service/x"), s.LogFile, s.Latch, dir, arg, ""}
		if got := strings.Split(string(out), "\x00"); strings.Join(got, "\x00") != strings.Join(want, "\x00") {
			t.Fatalf("got %q, want %q", got, want)
		}
	})
}

// FuzzStatus checks that parseStatus returns a valid status for any output.
func FuzzStatus(f *testing.F) {
	for _, s := range []string{"running 42 0\n", "failed 0 -", "stopped -7 99999999999", "a b c", "\xff \x00 1 2"} {
		f.Add(s)
	}

	f.Fuzz(func(t *testing.T, out string) {
		st := parseStatus(out)
		switch st.State {
		case sdk.StateUnknown, sdk.StateRunning, sdk.StateStarting, sdk.StateStopped, sdk.StateFailed, sdk.StateAbsent:
		default:
			t.Errorf("state %q", st.State)
		}

		if st.PID < 0 || st.PID > math.MaxInt32 || st.LastExit != nil && int(int32(*st.LastExit)) != *st.LastExit {
			t.Errorf("status: got %+v, want a PID and exit code that fit in 32 bits", st)
		}
		if _, err := json.Marshal(st); err != nil {
			t.Error(err)
		}
	})
}
