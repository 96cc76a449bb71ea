//go:build integration

package e2e

import (
	"fmt"
	"os"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
)

// recordCPUTime logs the CPU time that the lab uses from now until the test ends. It also appends it to the file in
// FLEET_CPU_LOG, which contrib/test/costliest.sh reads. Call it after arranging for the lab to be closed.
func recordCPUTime(t *testing.T, l *lab.Lab) {
	before := l.CPUTime()
	t.Cleanup(func() {
		seconds := (l.CPUTime() - before).Seconds()
		t.Logf("lab %d used %.1f s of CPU time", l.ID(), seconds)

		path := os.Getenv("FLEET_CPU_LOG")
		if path == "" {
			return
		}
		log, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
		if err != nil {
			t.Error(err)
			return
		}
		defer log.Close()
		fmt.Fprintf(log, "test %s %.2f\n", t.Name(), seconds)
	})
}
