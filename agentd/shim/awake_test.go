package shim

import (
	"os"
	"syscall"
	"testing"

	"fleet.example/fleet/contrib/test/programs"
)

func TestKeepAwakeFollowsTheCommand(t *testing.T) {
	program := t.TempDir() + "/caffeinate"
	if err := syscall.Mkfifo(program+".args", 0o600); err != nil {
		t.Fatal(err)
	}

	if err := programs.WriteExecutable(program, []byte("#!/bin/sh\necho \"$*\" >\"$0.args\"\n")); err != nil {
		t.Fatal(err)
	}

	keepAwake(program+".missing", 42)
	keepAwake(program, 42)
	if args, err := os.ReadFile(program + ".args"); string(args) != "-i -w 42\n" {
		t.Errorf("got %q, %v", args, err)
	}
}
