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
		h := &host{Session: Session{Dir: dir}, config: &shim.Config{Script: []byte("#!/bin/sh\n"), Argv: []string{"change"}}}
		h.plan = plan{
			Phases: &wire.OrderPhases{Undo: &wire.OrderScript{Name: "undo", Content: []byte("#!/bin/sh\n")}},
			Each:   &entry{Name: "site", Archive: archiveOf(t, "site")},
			Checks: &Checks{Own: &VerifyScript{}, EachDir: wire.Exact(dir + "/check/each")},
		}
		spool := filepath.Join(dir, shim.SpoolDir)
		if err := errors.Join(os.Mkdir(dir+"/check", 0o700), os.Mkdir(spool, 0o700), os.WriteFile(spool+"/0", []byte("output"), 0o600)); err != nil {
			t.Fatal(err)
		}

		if err := errors.Join(h.prepare(t.Context()), h.save(state{Phase: wire.PhaseScript})); err != nil {
			t.Fatal(err)
		}
		disk.Require(dir, h.scriptPath(wire.PhaseUndo), filepath.Join(dir, shim.FilesDir, "site"), dir+"/check/each/site")
	})
}
