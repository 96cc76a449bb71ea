// Package inprocess runs commands of fleet in the process of a test, against a plane and agents with fixed data. The
// tests beside each command in core/cli use it. It imports all commands, so these tests are in a package NAME_test.
package inprocess

import (
	"time"

	"fleet.example/fleet/contrib/test/programs"
)

func init() {
	programs.IgnoreInstalled()
	time.Local = time.UTC // the golden files have times in UTC
}
