package orderrun

import (
	"crypto/rand"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/protocol/wire"
)

func TestEachStepGetsLoginTempDir(t *testing.T) { // R47
	dir, gone := t.TempDir(), "/tmp/"+rand.Text()
	h := &carrier{Dir: dir, shimPath: filepath.Join(dir, "shim"),
		sessionConfig: &shim.Config{Argv: []string{"true"}, Cwd: dir}, env: []string{"TMPDIR=" + gone, "TEMP=" + gone}}
	script := &wire.OrderScript{Name: "step", Content: []byte("#!/bin/sh\n")}
	h.plan.Phases = &wire.OrderPhases{Verify: script, Undo: script}
	h.plan.LoginTempDirs = []wire.Exact{wire.Exact("TMPDIR=" + gone)} // TEMP is the order's own

	// Each step deletes the directory, as a reboot does.
	if err := os.WriteFile(h.shimPath, []byte("#!/bin/sh\nrmdir \"$TMPDIR\" && echo \"$TEMP\"\n"), 0o700); err != nil {
		t.Fatal(err)
	}

	for _, step := range []string{wire.PhaseScript, wire.PhaseVerify, wire.PhaseUndo, wire.PhaseUndoVerify} {
		var output strings.Builder
		h.runStepWithOutput(t.Context(), step, 0, &output, io.Discard)
		if output.String() != gone+"\n" {
			t.Errorf("%s: got %q, want an existing TMPDIR and an unchanged TEMP", step, output.String())
		}
	}
}
