// Package tier divides the tests between make test and make test-all.
//
// A test belongs to make test, unless it calls Slow or needs a host, a release or a database. make test skips it then, and
// testrun writes down its name. make test-all goes on with exactly these names, and fails if one of them does not run. So
// every test runs once, and no test can be in neither tier. A plain go test runs both tiers.
//
// contrib/test/run.sh also leaves whole packages to make test-all.
package tier

import (
	"os"
	"runtime"
	"testing"
)

const (
	// variable has the value "first" during make test, and "race" for the tests with the race detector.
	variable = "FLEET_TIER"
	// Reason is the message with which Slow skips a test.
	Reason = "left to make test-all"
)

// Slow leaves a test or a subtest to make test-all. Call it before the test does any work.
func Slow(t testing.TB) {
	t.Helper()
	if os.Getenv(variable) != "" {
		t.Skip(Reason)
	}
}

// NeedsServer is like Slow, for a test that needs a server such as PostgreSQL. The race detector still runs it.
func NeedsServer(t testing.TB) {
	t.Helper()
	if IsFirst() {
		t.Skip(Reason)
	}
}

// IsFirst reports whether make test is running.
func IsFirst() bool { return os.Getenv(variable) == "first" }

// NeedLinux skips the test on other systems, so that the report names it.
func NeedLinux(t testing.TB) {
	t.Helper()
	if runtime.GOOS != "linux" {
		t.Skip("needs Linux")
	}
}

// BeforeRelease leaves a test or a subtest to make test-releases. It is for the expensive variants of a test, of which
// make test-all runs another.
func BeforeRelease(t testing.TB) {
	t.Helper()
	if os.Getenv("FLEET_RELEASES") != "all" {
		t.Skip("left to make test-releases")
	}
}
