// Package tier separates the fast suite from the integration suite.
//
// A plain go test runs the fast suite, and the build tag "integration" adds the rest. A file that contains only slow
// tests carries the tag itself. A slow test in any other file calls Slow.
//
// # Random tests
//
// A random test prints its seed. make sets RAPID_SEED=1, so a commit always gets the same cases, while a plain go
// test picks a new seed each time. After a change to one of these subjects, run more cases:
//
//	# orders, with a hostile plane
//	go test ./agentd/order -run 'OneState|Hostile|Stuck' -schedules 100000 -timeout 0
//	# copies
//	go test ./core/cli/file -run DeliversWhole -seeds 10000 -timeout 0
//	# release rules
//	go test ./core/workstation/release/planner -run Random -histories 20000
//	# notifications
//	go test ./planed/notify -run LastMessage -histories 2000
//	# teams, releases and hints
//	go test -tags integration ./contrib/test/year -run TestYear -seeds 1-200 -timeout 0
//	# credentials and rotations
//	FLEET_MODEL_SCHEDULES=20000 go test -tags integration ./contrib/test/model/... -timeout 0
package tier

import (
	"os"
	"runtime"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/instrument"
)

// Reason is the message with which Slow skips a test.
const Reason = "needs -tags integration"

// Slow skips a test or a subtest outside the integration suite. Call it before the test does any work.
func Slow(t testing.TB) {
	t.Helper()
	if !Integration {
		t.Skip(Reason)
	}
}

// Sequential skips a test under the race detector. Use it for an expensive test in which no second goroutine runs: the
// detector would find nothing, and multiply the cost. CI runs the test without the detector instead.
func Sequential(t testing.TB) {
	t.Helper()
	if hasRaceDetector {
		t.Skip("starts no goroutine, so it runs without the race detector")
	}
}

// NeedLinux skips the test on other systems, so that the report names it.
func NeedLinux(t testing.TB) {
	t.Helper()
	if runtime.GOOS != "linux" {
		t.Skip("needs Linux")
	}
}

// BeforeRelease leaves a test or a subtest to make test-releases. Use it for an expensive test of a feature that a
// cheaper test in make test-all also exercises.
func BeforeRelease(t testing.TB) {
	t.Helper()
	if !IsBeforeRelease() {
		t.Skip("left to make test-releases")
	}
}

// IsBeforeRelease reports whether make test-releases is running the tests.
func IsBeforeRelease() bool { return os.Getenv("FLEET_RELEASES") == "all" }

// NotWithRace skips a test under RACE=programs, whose programs are large, slow and dynamically linked.
func NotWithRace(t testing.TB, need string) {
	t.Helper()
	if strings.HasPrefix(os.Getenv(instrument.Variable), "-race") {
		t.Skip("the race detector rules out " + need)
	}
}
