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
			c.TiedToHost = true
			c.SessionDir = filepath.Join(disk.Watch(c.SessionDir), "session")
			if err := os.Mkdir(c.SessionDir, 0o700); err != nil {
				t.Fatal(err)
			}
			disk.RequireBefore(filepath.Join(c.SessionDir, shim.ExitFile), filepath.Join(c.SessionDir, shim.SpoolDir))
		}, "echo", "output")

		h.waitUntilIdle()
		disk.Require(filepath.Join(h.cfg.SessionDir, shim.ExitFile), filepath.Join(h.cfg.SessionDir, shim.SpoolDir))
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
		if err := shim.PersistAsUnfinished(dir, &shim.Config{}); err != nil {
			t.Fatal(err)
		}
		disk.Require(dir)

		if err := shim.RecordStopRequest(dir, "cancelled", time.Now()); err != nil {
			t.Fatal(err)
		}
		disk.Require(dir)

		if err := (shim.Result{ExitCode: 1}).Write(filepath.Join(dir, shim.ResultFile)); err != nil {
			t.Fatal(err)
		}
		disk.Require(dir)
	})
}

// startCarrier starts an unfinished session whose carrier is a script.
func startCarrier(t *testing.T, disk *flushtest.Disk, script string) *sessionHost {
	return startSession(t, func(c *shim.Config) {
		c.TiedToHost = true
		c.CarrierPath = filepath.Join(disk.Watch(c.SessionDir), "carrier")
		if err := errors.Join(os.WriteFile(c.CarrierPath, []byte("#!/bin/sh\n"+script), 0o700), shim.PersistAsUnfinished(c.SessionDir, c)); err != nil {
			t.Fatal(err)
		}
	}, "true")
}

func TestOutputOfPausedOrderIsFlushed(t *testing.T) { // R47
	flushtest.Run(t, func(disk *flushtest.Disk) {
		h := startCarrier(t, disk, "echo output")
		h.waitUntilIdle()
		disk.Require(filepath.Join(h.cfg.SessionDir, shim.SpoolDir))
	})
}

func TestOutputOfRunningPhaseIsFlushed(t *testing.T) { // R47
	flushtest.Run(t, func(disk *flushtest.Disk) {
		h := startCarrier(t, disk, "echo output; exec sleep 600")
		spool := filepath.Join(h.cfg.SessionDir, shim.SpoolDir)
		h.waitFor("the output is flushed", func() bool {
			segments, _ := os.ReadDir(spool)
			return len(segments) > 0 && disk.Check(spool) == nil
		})
	})
}
