package relay

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/agentd/signers"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

func TestRelayEndsWithItsPermission(t *testing.T) { // R50
	key, other := signerfile.FullAccessSigner(newKey().PublicKey()), signerfile.FullAccessSigner(newKey().PublicKey())
	restricted := key
	restricted.OrdersOnly = true

	for name, c := range map[string]struct {
		keys []wire.Signer
		file string
		want int
	}{
		"trusted":    {[]wire.Signer{other, key}, "unrelated", 0},
		"removed":    {[]wire.Signer{other}, "unrelated", wire.ExitRelayUntrusted},
		"restricted": {[]wire.Signer{other, restricted}, "unrelated", wire.ExitRelayUntrusted},
		"turned off": {[]wire.Signer{other, key}, agentpath.NoRelaysFile, wire.ExitRelayStopped},
		"stopped":    {[]wire.Signer{other, key}, agentpath.StopLatchFile, wire.ExitRelayStopped},
	} {
		data := t.TempDir()
		_, err := signers.AddOrUpdate(data, c.keys, signers.LocalChangeNumber)
		if err := errors.Join(err, os.WriteFile(filepath.Join(data, c.file), nil, 0o600)); err != nil {
			t.Fatal(err)
		}
		// Without a lifetime, the relay ends immediately, with exit code 0 unless the machine objects.
		m := &relay{host: &host{plan: wire.RelayProcessConfig{DataDir: data, RuntimeDir: t.TempDir(), SignerFingerprint: key.Fingerprint}}}
		if end := m.awaitExitReason(t.Context()).(*exitReason); end.code != c.want {
			t.Errorf("%s: got exit code %d (%v), want %d", name, end.code, end, c.want)
		}
	}
}

func TestGatewayFollowsAnswerOfSudo(t *testing.T) { // R5
	dir := t.TempDir()
	script := "#!/bin/sh\n[ \"$*\" = '-n -l -U fleet-admin -u root -- /bin/sh' ]\n"
	if err := os.WriteFile(filepath.Join(dir, "sudo"), []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}

	for user, want := range map[string]bool{"fleet-admin": true, "fleet-former": false} {
		refusals := 0
		s := &server{sudo: newSudoCheck(user, []string{"PATH=" + dir}), onSudoRefused: func() { refusals++ }, handleSession: func(ssh.NewChannel) {}}
		s.sudo.askedAt = s.sudo.askedAt.Add(-time.Minute)
		got := s.sudoAllowsNewWork()
		s.serveChannel(t.Context(), sessionRequest{})
		if got != want || (want && refusals != 0) || (!want && refusals != 2) {
			t.Errorf("%s: got admitted %t, %d refusals", user, got, refusals)
		}
	}
}

// execSession asks for one command, and has no input.
type execSession struct {
	ssh.NewChannel
	busyChannel
	command string
}

func (execSession) Read([]byte) (int, error) { return 0, io.EOF }
func (execSession) Stderr() io.ReadWriter    { return new(bytes.Buffer) }

func (e execSession) Accept() (ssh.Channel, <-chan *ssh.Request, error) {
	requests := make(chan *ssh.Request, 1)
	requests <- &ssh.Request{Type: "exec", Payload: ssh.Marshal(struct{ Command string }{e.command})}
	close(requests)
	return e, requests, nil
}

func TestGatewayRunsCommandOnlyIfSudoAllows(t *testing.T) { // R5
	for _, allowed := range []bool{true, false} {
		file := filepath.Join(t.TempDir(), "ran")
		serverWhereSudo(allowed).serveExecSession(execSession{command: `>"$FILE"`}, []string{"FILE=" + file})
		if _, err := os.Stat(file); (err == nil) != allowed {
			t.Errorf("allowed %t: got %v", allowed, err)
		}
	}
}
