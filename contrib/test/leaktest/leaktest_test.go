package leaktest

import (
	"os"
	"os/exec"
	"runtime"
	"strings"
	"testing"
)

// suiteEnv names the suite that a child process runs. A leak is permanent, so each suite needs its own process.
const suiteEnv = "LEAKTEST_SUITE"

type suite func() int

func (s suite) Run() int { return s() }

// release keeps the channel of a waiting goroutine reachable.
var release = make(chan struct{})

var suites = map[string]suite{
	"waiting": func() int { block(release); return 0 },
	"leaking": func() int { block(make(chan struct{})); return 0 },
	"failing": func() int { block(make(chan struct{})); return 3 },
}

func TestMain(m *testing.M) {
	if name := os.Getenv(suiteEnv); name != "" {
		os.Exit(Main(suites[name]))
	}
	os.Exit(Main(m))
}

func waitFor(c chan struct{}) { <-c }

// block starts a goroutine that receives from c, and returns once it is blocked.
func block(c chan struct{}) {
	go waitFor(c)

	stacks := make([]byte, 1<<20)
	for !strings.Contains(string(stacks[:runtime.Stack(stacks, true)]), "[chan receive]:\n"+waitForName) {
		runtime.Gosched()
	}
}

const waitForName = "fleet.example/fleet/contrib/test/leaktest.waitFor"

func TestOnlyLeakFailsPassingTests(t *testing.T) {
	for _, tc := range []struct {
		suite     string
		status    int
		showsLeak bool
	}{
		{suite: "waiting", status: 0},
		{suite: "leaking", status: 1, showsLeak: true},
		{suite: "failing", status: 3},
	} {
		t.Run(tc.suite, func(t *testing.T) {
			child := exec.CommandContext(t.Context(), os.Args[0])
			child.Env = append(os.Environ(), suiteEnv+"="+tc.suite)
			out, err := child.CombinedOutput()

			if got := child.ProcessState.ExitCode(); got != tc.status {
				t.Errorf("exit status = %d (%v), want %d:\n%s", got, err, tc.status, out)
			}
			if got := strings.Contains(string(out), waitForName); got != tc.showsLeak {
				t.Errorf("output names the goroutine = %v, want %v:\n%s", got, tc.showsLeak, out)
			}
		})
	}
}
