package orderrun

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/contrib/test/flushtest"
	"fleet.example/fleet/core/protocol/wire"
)

func TestScriptsAndFilesAreFlushedBeforeCommand(t *testing.T) { // R47, R51
	flushtest.Run(t, func(disk *flushtest.Disk) {
		dir := disk.Watch(t.TempDir())
		h := &carrier{Dir: dir, sessionConfig: &shim.Config{Script: []byte("#!/bin/sh\n"), Argv: []string{"change"}}}
		h.plan = carrierPlan{
			Phases:   &wire.OrderPhases{Undo: &wire.OrderScript{Name: "undo", Content: []byte("#!/bin/sh\n")}},
			EachFile: &perMachineFile{Name: "site", Archive: archiveOf(t, "site")},
			Checks:   &ReleaseChecks{OwnVersion: &VerifyScript{}, EachFileDir: wire.Exact(dir + "/check/each")},
		}
		spool := filepath.Join(dir, shim.SpoolDir)
		if err := errors.Join(os.Mkdir(dir+"/check", 0o700), os.Mkdir(spool, 0o700), os.WriteFile(spool+"/0", []byte("output"), 0o600)); err != nil {
			t.Fatal(err)
		}

		if err := errors.Join(h.stageFilesAndScripts(t.Context()), h.savePhaseState(phaseState{Phase: wire.PhaseScript})); err != nil {
			t.Fatal(err)
		}
		disk.Require(dir, h.scriptPath(wire.PhaseUndo), filepath.Join(dir, shim.FilesDir, "site"), dir+"/check/each/site")
	})
}

// After a power cut, agentd reports the carrier's result even if the session host never recorded an exit.
func TestOutputIsFlushedBeforeResult(t *testing.T) { // R39
	flushtest.Run(t, func(disk *flushtest.Disk) {
		dir := disk.Watch(t.TempDir())
		spool := filepath.Join(dir, shim.SpoolDir)
		if err := errors.Join(
			os.Mkdir(spool, 0o700),
			os.WriteFile(filepath.Join(dir, shim.CarryFile), EncodePlan(&wire.Order{Phases: &wire.OrderPhases{}}, PlanOptions{}), 0o600),
			shim.PersistAsUnfinished(dir, &shim.Config{Script: []byte("#!/missing/interpreter\n"), Argv: []string{"change"}}),
		); err != nil {
			t.Fatal(err)
		}

		output, err := os.Create(spool + "/0")
		if err != nil {
			t.Fatal(err)
		}
		defer output.Close()

		disk.RequireBefore(filepath.Join(dir, shim.ResultFile), output.Name())
		exit := Main(Session{Dir: dir, Stderr: output})
		if reason, _ := os.ReadFile(output.Name()); exit == 0 || len(reason) == 0 {
			t.Errorf("got exit code %d and output %q, want a failure and its reason", exit, reason)
		}
	})
}
