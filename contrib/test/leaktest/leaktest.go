// Package leaktest fails a package's tests if they leave a leaked goroutine behind.
//
// It uses the runtime's goroutineleak profile, which lists a goroutine only if it is blocked on a channel or a lock
// that no runnable code can reach. A goroutine that is merely slow to exit is never listed, so the check needs no
// grace period. It does not detect one that waits for a timer, for I/O, or for something that a global refers to.
package leaktest

import (
	"fmt"
	"os"
	"runtime/pprof"
	"strings"
)

// Main runs the tests and returns the exit status, which is 1 if they passed but leaked a goroutine:
//
//	func TestMain(m *testing.M) { os.Exit(leaktest.Main(m)) }
func Main(m interface{ Run() int }) int {
	// A failed test may have skipped its cleanup, and its leaks would only distract from the failure.
	if status := m.Run(); status != 0 {
		return status
	}

	if err := check(); err != nil {
		fmt.Fprintln(os.Stderr, "FAIL:", err)
		return 1
	}
	return 0
}

// check returns an error with the stacks of the leaked goroutines, if there are any.
func check() error {
	profile := pprof.Lookup("goroutineleak")

	// Writing the profile runs the detection. Count only reports its latest result.
	var stacks strings.Builder
	if err := profile.WriteTo(&stacks, 1); err != nil {
		return fmt.Errorf("cannot check for leaked goroutines: %w", err)
	}
	if profile.Count() > 0 {
		return fmt.Errorf("the tests leaked goroutines:\n%s", &stacks)
	}
	return nil
}
