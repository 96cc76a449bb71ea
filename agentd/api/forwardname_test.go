package api

import (
	"fmt"
	"net"
	"os"
	"testing"
)

func TestForwardReachesHostThatOnlyGetentKnows(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()

	dir := t.TempDir()
	if err := os.WriteFile(dir+"/getent", []byte("#!/bin/sh\necho 127.0.0.1 STREAM\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir)

	to := fmt.Sprint("a..b:", listener.Addr().(*net.TCPAddr).Port) // Go sends no query for an invalid name
	conn, err := dialForwardTarget(t.Context(), nil, "", to)
	if err != nil {
		t.Fatal(err)
	}
	conn.Close()
}
