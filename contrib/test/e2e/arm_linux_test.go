//go:build integration

package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/tier"
)

func TestArm64UnderEmulation(t *testing.T) { // R3
	tier.BeforeRelease(t)
	testUnderEmulation(t, "arm64", "qemu-aarch64", "aarch64")
}

func TestArmUnderEmulation(t *testing.T) { // R3
	tier.BeforeRelease(t)
	testUnderEmulation(t, "arm", "qemu-arm", "armv7l")
}

// testUnderEmulation installs the programs of another architecture, runs a session and an order, and updates them.
// `hardware` is what uname -m prints on such a machine. The programs share their compiled packages with make artifacts.
//
// Callers must not run in parallel. Under emulation, P-521 operations use much of a plugin's ten-second start deadline.
func testUnderEmulation(t *testing.T, goarch, emulator, hardware string) {
	needs(t, emulator+"-static")
	w := newWorld(t)
	key := filepath.Join(w.dir, "artifact-key")
	w.sys("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key)
	w.must("fleet", "artifact", "trust", key+".pub")
	build := func(version string, programs ...string) signedBuild {
		in, out := filepath.Join(w.dir, goarch)+"/", filepath.Join(w.dir, version)
		cmd := exec.CommandContext(t.Context(), "go", append([]string{"build", "-tags", "urfave_cli_no_docs,onmachine", "-trimpath", "-buildvcs=false",
			"-ldflags", "-s -w -X main.version=" + version, "-o", in}, programs...)...)
		cmd.Dir, cmd.Env = "../../../cmd", append(os.Environ(), "GOARCH="+goarch, "GOARM=6", "CGO_ENABLED=0")
		if said, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("the command failed: %v, said %s", err, said)
		}
		w.must("fleet", "artifact", "build", in, "--os", "linux", "--arch", goarch, "--as", version, "--sign-key", key, "--out", out)
		return signedBuild{dir: out}
	}
	first, second := build("9.0.0", "./agentd", "./agentd-shim", "./fleet-plugins"), build("9.0.1", "./agentd")

	// All hosts share the kernel's table of emulators (binfmt_misc). The test therefore gives its entry a unique
	// name, and removes the entry at the end.
	h := w.host(lab.HostSpec{})
	entry := filepath.Base(w.dir)
	if out := w.sh(h, "root", "mkdir /run/binfmt; mount -t binfmt_misc none /run/binfmt 2>&1 || true"); out != "" {
		t.Skipf("this kernel cannot start an emulator: %s", out)
	}
	w.sh(h, "root", "sed 's/^:"+emulator+":/:"+entry+":/' /usr/lib/binfmt.d/"+emulator+".conf >/run/binfmt/register")
	defer w.sh(h, "root", "echo -1 >/run/binfmt/"+entry)
	w.sh(h, "root", `set -e
cp /usr/bin/uname /home/uname.real
printf '#!/bin/sh\n/home/uname.real "$@" | sed s/x86_64/`+hardware+`/\n' >/home/uname
chmod 755 /home/uname
mount --bind /home/uname /usr/bin/uname`)

	works := func(version string) {
		t.Helper()
		if r := w.input("arm\n", "fleet", "exec", "-i", "box", "--", "sh", "-c", "cat; exit 7"); r.exit != 7 || r.out != "arm\n" {
			t.Errorf("want the input and exit code 7, got %s", r)
		}
		if a := w.show("box").Agent; a.Arch != goarch || a.Version != version {
			t.Errorf("want version %s on %s, got %+v", version, goarch, a)
		}
	}
	w.with(first, func() { w.install(h, "dana", "box"); works("9.0.0") })
	w.must("fleet", "order", "submit", "box", "--wait", "--", "touch", "/home/dana/ordered")
	w.sh(h, "dana", "test -e /home/dana/ordered")
	w.with(second, func() { w.must("fleet", "update", "box"); works("9.0.1") })
}
