package launchd

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"fleet.example/fleet/plugins/sdk"
)

// twoDomains is a launchctl for a job that is loaded in both domains and runs in the domain "user".
const twoDomains = `#!/bin/sh
case $1:$2 in
print:gui/*) printf '\tstate = not running\n' ;;
print:user/*) printf '\tstate = running\n\tpid = 7\n' ;;
*) echo "$@" ;;
esac`

// runWithTwoDomains returns the output of a command on a Mac where process 7 runs the given program.
func runWithTwoDomains(t *testing.T, program string, argv []string) string {
	t.Helper()
	dir := t.TempDir()
	for name, script := range map[string]string{"launchctl": twoDomains, "ps": "#!/bin/sh\necho " + program} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(script), 0o755); err != nil {
			t.Fatal(err)
		}
	}

	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Env = []string{"PATH=" + dir + ":/usr/bin:/bin"}
	out, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}

	return string(out)
}

func TestSecondJobGivesWayToRunningAgent(t *testing.T) {
	s := example()
	s.Latch = filepath.Join(t.TempDir(), "latch")
	s.Argv = []string{"/bin/echo", "agent"}
	if err := os.WriteFile(s.GuardFile(), []byte("echo guard"), 0o600); err != nil {
		t.Fatal(err)
	}
	for other, want := range map[string]string{"/bin/echo": "", "/bin/sh": "guard\nagent\n"} {
		if got := runWithTwoDomains(t, other, jobArgv(sdk.Facts{UID: 501}, s)); got != want {
			t.Errorf("the other job runs %s: got %q, want %q", other, got, want)
		}
	}
}

// twoDomainHost runs launchctl as twoDomains.
type twoDomainHost struct {
	slowMac
	t *testing.T
}

func (h *twoDomainHost) Run(_ context.Context, c sdk.Command) (sdk.Result, error) {
	return sdk.Result{Stdout: []byte(runWithTwoDomains(h.t, "agentd", append([]string{"/usr/bin/env"}, c.Argv...)))}, nil
}

func TestStatusAndRestartUseDomainOfRunningJob(t *testing.T) {
	st, err := Manager{}.Status(t.Context(), &twoDomainHost{t: t}, example())
	if err != nil || st.State != sdk.StateRunning || st.PID != 7 {
		t.Errorf("got %+v, %v", st, err)
	}
	got := runWithTwoDomains(t, "agentd", kickstartArgv(sdk.Facts{UID: 501}, example(), "-k"))
	if !strings.HasPrefix(got, "kickstart -k user/501/") {
		t.Errorf("the restart runs %q", got)
	}
}

func TestJobEmptiesLongLog(t *testing.T) {
	s := example()
	s.LogFile = filepath.Join(t.TempDir(), "log")
	s.Argv = []string{"/bin/echo"}

	for size, want := range map[int]int64{1000: 1000, 3 << 20: 0} {
		if err := os.WriteFile(s.LogFile, make([]byte, size), 0o600); err != nil {
			t.Fatal(err)
		}
		runWithTwoDomains(t, "sh", jobArgv(sdk.Facts{}, s))
		if info, err := os.Stat(s.LogFile); err != nil || info.Size() != want {
			t.Errorf("a log of %d bytes: want %d bytes, got %v, %v", size, want, info, err)
		}
	}
}
