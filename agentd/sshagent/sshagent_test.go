package sshagent

import (
	"bytes"
	"io"
	"net"
	"os"
	"path/filepath"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestNewestLenderAnswers(t *testing.T) {
	var s Sockets
	path := filepath.Join(t.TempDir(), "s")
	lend := func(name byte) (disconnect func()) {
		forwarder, leave, err := s.AddForwarder(path)
		if err != nil {
			t.Fatal(err)
		}

		near, far := net.Pipe()
		left := make(chan struct{})
		go func() { forwarder.Serve(near); leave(); close(left) }()

		go func() {
			for {
				if _, err := wire.ReadSSHAgentMessage(far); err != nil {
					return
				}
				far.Write([]byte{0, 0, 0, 1, name})
			}
		}()

		return func() { far.Close(); <-left }
	}

	first, second := lend('1'), lend('2')
	program, err := net.Dial("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	defer program.Close()

	expect := func(name byte) {
		t.Helper()
		program.Write([]byte{0, 0, 0, 1, 11})
		if m, err := wire.ReadSSHAgentMessage(program); err != nil || m[4] != name {
			t.Errorf("got %q, %v; want an answer of %c", m, err, name)
		}
	}

	expect('2')
	second()
	expect('1')
	first()
	if _, err := wire.ReadSSHAgentMessage(program); err != io.EOF {
		t.Errorf("the program's connection after the last lender: %v", err)
	}

	if _, err := os.Lstat(path); err == nil {
		t.Error("the socket stays after the last lender")
	}
}

func FuzzMessage(f *testing.F) {
	for _, seed := range []string{wire.SSHAgentFailure, "\x00\x00\x00\x00", "\xff\xff\xff\xff\x0b"} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		if m, err := wire.ReadSSHAgentMessage(bytes.NewReader(b)); err == nil && (len(m) < 5 || !bytes.HasPrefix(b, m)) {
			t.Errorf("%q became %q", b, m)
		}
	})
}
