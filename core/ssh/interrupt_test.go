package ssh_test

import (
	"context"
	"net"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"fleet.example/fleet/core/fault"
	fleetssh "fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/ssh/sshconfig"
)

// interruptRead creates a FIFO, and sends SIGTERM to this process when a reader opens it. The reader gets no data.
func interruptRead(t *testing.T, path string) {
	t.Helper()
	if err := syscall.Mkfifo(path, 0o600); err != nil {
		t.Fatal(err)
	}

	done := make(chan struct{})
	go func() {
		defer close(done)
		writer, err := os.OpenFile(path, os.O_WRONLY, 0) // waits for a reader
		if err != nil {
			t.Error(err)
			return
		}
		defer writer.Close()
		if t.Context().Err() == nil {
			syscall.Kill(os.Getpid(), syscall.SIGTERM)
		}
		<-t.Context().Done()
	}()
	t.Cleanup(func() {
		reader, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0) // releases the writer if nobody has read
		if err != nil {
			t.Fatal(err)
		}
		defer reader.Close()
		<-done
	})
}

// TestSignalDuringReadEndsLogin sends a signal while each file of a login is read. The signal does not cancel the
// context here, which is the state of a command whose own handler has not run yet.
func TestSignalDuringReadEndsLogin(t *testing.T) {
	s := sshServer(t, "")
	for _, file := range []struct {
		name, suffix string
		configure    func(c *sshconfig.Config, path string)
	}{
		{"key", "", func(c *sshconfig.Config, path string) { c.IdentityFiles = []string{path} }},
		{"default key", "", func(c *sshconfig.Config, path string) { c.IdentityFiles, c.IdentityFileSet = []string{path}, false }},
		{"key before a good key", "", func(c *sshconfig.Config, path string) { c.IdentityFiles = []string{path, s.KeyPath()} }},
		{"public key", ".pub", func(c *sshconfig.Config, path string) { c.IdentityFiles = []string{path} }},
		{"certificate", "", func(c *sshconfig.Config, path string) { c.CertificateFiles = []string{path} }},
		{"known hosts", "", func(c *sshconfig.Config, path string) { c.UserKnownHostsFiles = []string{path} }},
		{"revoked host keys", "", func(c *sshconfig.Config, path string) { c.RevokedHostKeys = []string{path} }},
	} {
		for _, host := range []string{"target", "jump host"} {
			t.Run(file.name+" of the "+host, func(t *testing.T) {
				w := newWorld(t, s, s)
				config := w.route.Chain.Jumps[0]
				if host == "target" {
					w = newWorld(t, s)
					config = w.route.Chain.Target
				}

				w.yes()
				path := filepath.Join(t.TempDir(), "file")
				interruptRead(t, path+file.suffix)
				file.configure(config, path)

				conn, err := fleetssh.Dial(t.Context(), fleetssh.DialParams{Config: w.route.Chain.Target, Pins: w.pins,
					Dial: func(ctx context.Context, _ *sshconfig.Config) (net.Conn, error) { return w.route.Dial(ctx) }})
				if err == nil {
					conn.Close()
					t.Fatal("the login went on after the signal")
				}

				if f := fault.Of(err); f.ExitStatus != fault.Interrupted {
					t.Errorf("exit %d, want %d: %v", f.ExitStatus, fault.Interrupted, err)
				}
			})
		}
	}
}
