package ssh_test

import (
	"os"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

func TestSudoPasswordGoesOnlyToApprovedHost(t *testing.T) { // R5
	dir := t.TempDir()
	if err := os.WriteFile(dir+"/sudo", []byte("#!/bin/sh\n"+sudoRSPrompts+"\n"), 0o700); err != nil {
		t.Fatal(err)
	}

	conn := operator(t, server(t, "SetEnv HOME="+dir+" PATH="+dir+":/usr/bin:/bin")).confirmed(t)
	password := &wire.SudoPassword{Text: []byte("right"), HostKeyFingerprint: "SHA256:other"}
	if err := conn.BecomeRoot(t.Context(), password); fault.CodeOf(err) != "host_key_changed" {
		t.Errorf("password for another host: got %v, want host_key_changed", err)
	}

	password.HostKeyFingerprint = conn.HostKeyFingerprint()
	if err := conn.BecomeRoot(t.Context(), password); err != nil {
		t.Fatal(err)
	}
}
