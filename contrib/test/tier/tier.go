// Package tier separates the fast suite from the integration suite.
//
// A plain go test runs the fast suite, and the build tag "integration" adds the rest. A file that contains only slow
// tests carries the tag itself. A slow test in any other file calls Slow.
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
