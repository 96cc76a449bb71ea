// Package tier divides the tests between make test and make test-all.
//
// A test belongs to make test, unless it calls Slow. make test skips it then, and testrun writes down its name.
// make test-all goes on with exactly these names, and fails if one of them does not run. So every test runs once, and no
// test can be in neither tier. A plain go test runs both tiers.
package tier

import (
	"os"
	"testing"
)

const (
	// variable has the value "first" during make test and make test-quick.
	variable = "FLEET_TIER"
	// Reason is the message with which Slow skips a test.
	Reason = "left to make test-all"
)

// Slow leaves a test or a subtest to make test-all. Call it before the test does any work.
func Slow(t testing.TB) {
	t.Helper()
	if os.Getenv(variable) == "first" {
		t.Skip(Reason)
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
