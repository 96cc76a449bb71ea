package artifact_test

import (
	"bytes"
	"crypto/ed25519"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/contrib/test/port"
	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/core/cli"
	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
)

func init() { programs.IgnoreInstalled() }

// When fleet runs a vendor plugin to get its description, it must limit the plugin's output and end the plugin's
// processes (R41).
func TestVendorPluginIsDescribedWithLimits(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("artifacts are for linux and darwin, and this looks into /proc")
	}

	home, in, vendor := t.TempDir(), t.TempDir(), t.TempDir()
	for _, name := range []string{"agentd", "agentd-shim", "fleet-plugins"} {
		if err := os.WriteFile(filepath.Join(in, name), []byte("#!/bin/sh\n"), 0o755); err != nil {
			t.Fatal(err)
		}
	}

	left := filepath.Join(vendor, "left")
	script := fmt.Sprintf("#!/bin/sh\nsleep 600 &\necho $! >%s\nexec yes\n", left)
	probe := filepath.Join(vendor, "fleet-probe-flood")
	if err := os.WriteFile(probe, []byte(script), 0o755); err != nil {
		t.Fatal(err)
	}

	sockets := port.SocketDir(t)
	var out, errOut bytes.Buffer
	exit := cli.Main([]string{"fleet-host", "artifact", "build", in, "--os", runtime.GOOS, "--arch", runtime.GOARCH, "--as", "1", "--out", t.TempDir(),
		"--sign-key", signKey(t, home), "--with", probe},
		command.IO{Stdin: strings.NewReader(""), Stdout: &out, Stderr: &errOut, Getenv: func(k string) string {
			return map[string]string{"HOME": home, "XDG_RUNTIME_DIR": sockets}[k]
		}}, installenv.Build{Version: "1"})
	if exit != 1 || !strings.Contains(errOut.String(), "printed an invalid description") {
		t.Errorf("exit %d: %s%s", exit, out.String(), errOut.String())
	}

	b, err := os.ReadFile(left)
	if err != nil {
		t.Fatal(err)
	}

	var pid int
	fmt.Sscan(string(b), &pid)
	for deadline := time.Now().Add(30 * time.Second); ; time.Sleep(5 * time.Millisecond) {
		if stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid)); err != nil || strings.Contains(string(stat), ") Z ") {
			return
		}
		if time.Now().After(deadline) {
			syscall.Kill(pid, syscall.SIGKILL)
			t.Fatalf("process %d is left", pid)
		}
	}
}

// signKey creates a private key in dir.
func signKey(t *testing.T, dir string) string {
	t.Helper()
	_, key, err := ed25519.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}

	block, err := ssh.MarshalPrivateKey(key, "")
	if err != nil {
		t.Fatal(err)
	}

	path := filepath.Join(dir, "sign")
	if err := os.WriteFile(path, pem.EncodeToMemory(block), 0o600); err != nil {
		t.Fatal(err)
	}

	return path
}
