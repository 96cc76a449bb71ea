package relay

import (
	"fmt"
	"io"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/protocol/wire"
)

// fakeSudo makes a script the only program in PATH, and returns the file in which it saves its arguments.
func fakeSudo(t *testing.T, exit int) string {
	dir := t.TempDir()
	t.Setenv("PATH", dir)
	script := fmt.Appendf(nil, "#!/bin/sh\nprintf %%s \"$*\" >\"$0.args\"\nexit %d\n", exit)
	if err := os.WriteFile(filepath.Join(dir, "sudo"), script, 0o700); err != nil {
		t.Fatal(err)
	}
	return filepath.Join(dir, "sudo.args")
}

func TestGatewayAsksSudoAboutItsUserAfterAMinute(t *testing.T) { // R5
	args := fakeSudo(t, 0) // a refusal would end this process
	t.Setenv("SUDO_USER", "mo")
	signal.Notify(make(chan os.Signal, 1), os.Interrupt) // the first call starts a goroutine, which must be outside the bubble
	defer signal.Reset(os.Interrupt)

	synctest.Test(t, func(t *testing.T) {
		client, near := net.Pipe()
		far, gateway := net.Pipe()
		defer client.Close()
		defer far.Close()

		go io.Copy(near, far) // both sides of SSH write first, so they need a buffer
		go io.Copy(far, near)
		go GatewayMain(gateway, gateway, io.Discard, t.TempDir(), "")

		conn, _, requests, err := ssh.NewClientConn(client, "", &ssh.ClientConfig{HostKeyCallback: ssh.InsecureIgnoreHostKey()})
		if err != nil {
			t.Fatal(err)
		}

		go ssh.DiscardRequests(requests)
		time.Sleep(61 * time.Second)
		_, _, err = conn.SendRequest(wire.GatewayLogin, true, nil)
		if got, _ := os.ReadFile(args); string(got) != "-n -l -U mo -u root -- /bin/sh" {
			t.Errorf("sudo got %q, error %v", got, err)
		}
	})
}
