package ssh_test

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fleet.example/fleet/agentd/relay"
	"fleet.example/fleet/core/protocol/wire"
	fleetssh "fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/hostshell"
)

// The test binary stands in for fleet-plugins.
func init() {
	if len(os.Args) == 4 && os.Args[1] == wire.BridgeSubcommand {
		os.Exit(relay.BridgeMain(os.Stderr, os.Args[2], os.Args[3]))
	}
}

// bridgedAgent is an agent that echoes, behind a server that refuses channels to UNIX sockets.
type bridgedAgent struct {
	*fleetssh.AgentdDialer
	conn *fleetssh.Conn
	data string
}

func newBridgedAgent(t *testing.T, sshdConfig string) bridgedAgent {
	self, selfErr := os.Executable()
	data, dirErr := os.MkdirTemp("", "bridge") // t.TempDir can be too long for a socket
	if err := errors.Join(selfErr, dirErr); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(data) })

	program := fmt.Sprintf("#!/bin/sh\n[ -c /dev/stdin ] && exit\necho $3 >>$2/started\nexec %s \"$@\"\n", hostshell.Quote(self))
	l, err := net.Listen("unix", filepath.Join(data, agentpath.AgentSocket))
	err = errors.Join(err, os.Mkdir(data+"/current", 0o700), os.WriteFile(data+"/current/fleet-plugins", []byte(program), 0o700))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })

	go func() {
		for stream, err := l.Accept(); err == nil; stream, err = l.Accept() {
			go func() {
				defer stream.Close()
				io.Copy(stream, stream)
			}()
		}
	}()

	conn := operator(t, server(t, "AllowStreamLocalForwarding no\n"+sshdConfig)).confirmed(t)
	return bridgedAgent{fleetssh.NewAgentdDialer(conn, agentpath.Dirs{Data: data, Runtime: data}, "box", t.Logf), conn, data}
}

func (a bridgedAgent) mustDial(t *testing.T) net.Conn {
	t.Helper()
	stream, err := a.Dial(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return stream
}

func (a bridgedAgent) wantBridges(t *testing.T, want string) {
	t.Helper()
	started, err := os.ReadFile(a.data + "/started")
	if got := strings.Join(strings.Fields(string(started)), " "); got != want {
		t.Fatalf("started the bridges %q, want %q; error %v", got, want, err)
	}
}

func checkEcho(t *testing.T, stream net.Conn, size int) {
	t.Helper()
	sent, got := make([]byte, size), make([]byte, size)
	rand.Read(sent)
	_, writeErr := stream.Write(sent)
	_, readErr := io.ReadFull(stream, got)
	if err := errors.Join(writeErr, readErr); err != nil || !bytes.Equal(got, sent) {
		t.Fatalf("the echo of %d bytes differs; error %v", size, err)
	}
}

func TestOneSessionCarriesAllStreamsAndScripts(t *testing.T) { // R60
	a := newBridgedAgent(t, "MaxSessions 1")
	var streams []net.Conn
	for range 100 {
		streams = append(streams, a.mustDial(t))
	}

	if out, err := a.conn.RunForOutput(t.Context(), hostshell.Script{Body: "printf hello"}); string(out) != "hello" {
		t.Errorf("a script printed %q, error %v", out, err)
	}
	for i, stream := range streams {
		checkEcho(t, stream, 4000+i) // no packet of about 4 KiB may be held back
	}
	checkEcho(t, streams[0], 300_000)
	a.wantBridges(t, "main")
}

func TestStreamsShareBridgeOnlyIfTheyMust(t *testing.T) {
	a := newBridgedAgent(t, "MaxSessions 3")
	claimsSpare := func() bool {
		spare, err := a.DialSpare(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer spare.Close()
		return fleetssh.ClaimSpare(spare)
	}

	a.mustDial(t).Close()
	if !claimsSpare() {
		t.Error("cannot use a spare of an idle bridge")
	}
	a.mustDial(t)
	a.wantBridges(t, "main")
	if claimsSpare() {
		t.Error("a spare shares a bridge, although another could start")
	}

	a.mustDial(t).Close()
	a.mustDial(t)
	a.wantBridges(t, "main extra")

	for range 5 {
		checkEcho(t, a.mustDial(t), 10)
	}
	a.wantBridges(t, "main extra extra")
	if !claimsSpare() {
		t.Error("cannot use a spare, although no other bridge can start")
	}
}
