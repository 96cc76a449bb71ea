package shim_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/contrib/test/flushtest"
	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/core/system/volatile"
)

// flushtest intercepts the flushes of these tests, so no real disk gets them.

func needLocalDisk(t *testing.T) {
	if len(volatile.LocalFileSystems()) == 0 {
		t.Skip("this system has no local disk")
	}
}

func TestReleaseIsFlushedBeforeExitIsRecorded(t *testing.T) { // R51
	needLocalDisk(t)
	flushtest.Run(t, func(disk *flushtest.Disk) {
		var installed string
		h := startSession(t, func(c *shim.Config) {
			installed = filepath.Join(disk.Watch(c.SessionDir), "srv", "program")
			c.Argv = append(c.Argv, installed)
			c.TiedToHost = true
			c.FlushesOnSuccess = true
			disk.RequireBefore(filepath.Join(c.SessionDir, shim.ExitFile), installed)
		}, "sh", "-c", `mkdir "${0%/*}" && echo v2 >"$0"`)

		h.waitUntilIdle()
		disk.Require(installed)
	})
}

func TestReleaseIsFlushedBeforeStepIsRecorded(t *testing.T) { // R51
	needLocalDisk(t)
	flushtest.Run(t, func(disk *flushtest.Disk) {
		program := filepath.Join(programs.Dir(t, "agentd-shim"), "agentd-shim")
		dir := disk.Watch(t.TempDir())
		installed := filepath.Join(dir, "program")
		if err := os.MkdirAll(filepath.Join(dir, shim.PhasesDir), 0o700); err != nil {
			t.Fatal(err)
		}
		disk.RequireBefore(filepath.Join(dir, shim.PhasesDir, "script.result"), installed)

		step := shim.Step{SessionDir: dir, Name: "script", FlushesOnSuccess: true}
		if r := step.Run(t.Context(), program, exec.Command("sh", "-c", `echo v2 >"$0"`, installed)); r.ExitCode != 0 {
			t.Fatalf("got %+v, want a success", r)
		}
		disk.Require(installed)
	})
}
