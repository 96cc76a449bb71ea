//go:build !race

package hooks

import (
	"os"
	"runtime/coverage"
	"time"

	"fleet.example/fleet/contrib/test/instrument"
)

func init() {
	dir := instrument.VisibleDir()
	os.Setenv("GOCOVERDIR", dir) // the runtime reads it just before package main initializes
	go func() {                  // lasts as long as the process, because tests usually kill daemons, which then write nothing
		for range time.Tick(5 * time.Second) {
			coverage.WriteCountersDir(dir)
		}
	}()
}
