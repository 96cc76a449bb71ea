package shim_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/contrib/test/flushtest"
)

func TestOutputIsFlushedBeforeExitIsRecorded(t *testing.T) { // R39
	flushtest.Run(t, func(disk *flushtest.Disk) {
		h := startSession(t, func(c *shim.Config) {
			c.Tied = true
			c.Dir = filepath.Join(disk.Watch(c.Dir), "session")
			if err := os.Mkdir(c.Dir, 0o700); err != nil {
				t.Fatal(err)
			}
			disk.RequireBefore(filepath.Join(c.Dir, shim.ExitFile), filepath.Join(c.Dir, shim.SpoolDir))
		}, "echo", "output")

		h.waitUntilIdle()
		disk.Require(filepath.Join(h.cfg.Dir, shim.ExitFile), filepath.Join(h.cfg.Dir, shim.SpoolDir))
	})
}

func TestUnfinishedSessionIsFlushed(t *testing.T) { // R47
	flushtest.Run(t, func(disk *flushtest.Disk) {
		dir := filepath.Join(disk.Watch(t.TempDir()), "sessions", "s_1")
		plan := filepath.Join(dir, shim.CarryFile)
		if err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(plan, []byte("{}"), 0o600)); err != nil {
			t.Fatal(err)
		}

		disk.RequireBefore(filepath.Join(dir, shim.SavedConfigFile), plan)
		if err := shim.SaveUnfinished(dir, &shim.Config{}); err != nil {
			t.Fatal(err)
		}
		disk.Require(dir)

		if err := shim.RecordStop(dir, "cancelled", time.Now()); err != nil {
			t.Fatal(err)
		}
		disk.Require(dir)

		if err := (shim.Result{Exit: 1}).Write(filepath.Join(dir, shim.ResultFile)); err != nil {
			t.Fatal(err)
		}
		disk.Require(dir)
	})
}

// startCarrier starts an unfinished session whose carrier is a script.
func startCarrier(t *testing.T, disk *flushtest.Disk, script string) *sessionHost {
	return startSession(t, func(c *shim.Config) {
		c.Tied = true
		c.Carrier = filepath.Join(disk.Watch(c.Dir), "carrier")
		if err := errors.Join(os.WriteFile(c.Carrier, []byte("#!/bin/sh\n"+script), 0o700), shim.SaveUnfinished(c.Dir, c)); err != nil {
			t.Fatal(err)
		}
	}, "true")
}

func TestOutputOfPausedOrderIsFlushed(t *testing.T) { // R47
	flushtest.Run(t, func(disk *flushtest.Disk) {
		h := startCarrier(t, disk, "echo output")
		h.waitUntilIdle()
		disk.Require(filepath.Join(h.cfg.Dir, shim.SpoolDir))
	})
}

func TestOutputOfRunningPhaseIsFlushed(t *testing.T) { // R47
	flushtest.Run(t, func(disk *flushtest.Disk) {
		h := startCarrier(t, disk, "echo output; exec sleep 600")
		spool := filepath.Join(h.cfg.Dir, shim.SpoolDir)
		h.waitFor("the output is flushed", func() bool {
			segments, _ := os.ReadDir(spool)
			return len(segments) > 0 && disk.Check(spool) == nil
		})
	})
}
