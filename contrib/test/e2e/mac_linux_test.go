//go:build integration

package e2e

import (
	"cmp"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/protocol/wire"
)

// imitateMac gives a host stand-ins for the programs of macOS, and removes those that a Mac lacks. The SSH server gets
// its own mounts, so that the test can hide /proc from logins.
func imitateMac(root string) error {
	const script = `set -e
install -m 755 testdata/mac/launchctl.sh "$0/usr/local/bin/launchctl"
for name in uname ioreg ps shasum stat sync mv df wc cp ln rm sed head tail readlink mkdir chmod date; do
	install -m 755 testdata/mac/bsd.sh "$0/usr/local/bin/$name"
done
cd "$0"
mv usr/bin/sha256sum usr/lib/
rm -f usr/bin/flock usr/bin/setsid usr/bin/timeout usr/bin/getent
mkdir -p Library/LaunchDaemons etc/systemd/system/ssh.service.d
printf '[Service]\nPrivateMounts=yes\n' >etc/systemd/system/ssh.service.d/mounts.conf`

	cmd := exec.Command("sh", "-c", script, root)
	cmd.Stderr = os.Stderr
	return cmd.Run()
}

// macArtifact packs the programs for Linux as an artifact for macOS.
func (w *world) macArtifact(version, key string) signedBuild {
	w.t.Helper()
	in, out := w.t.TempDir(), filepath.Join(w.dir, version)
	w.sys("tar", "-xzf", filepath.Join(bin, "artifacts", "fleet-agent-linux-amd64.tar.gz"), "-C", in)
	w.must("fleet", "artifact", "build", in, "--os", "darwin", "--arch", "amd64", "--as", version, "--sign-key", key, "--out", out)
	return signedBuild{dir: out}
}

// TestInstallScriptsOnImitatedMac runs the scripts that fleet sends over SSH without /proc and without GNU's options.
// The agent is the one for Linux, and sees /proc.
func TestInstallScriptsOnImitatedMac(t *testing.T) {
	if runtime.GOARCH != "amd64" {
		t.Skip("an artifact for darwin/arm64 can only contain Mach-O programs")
	}
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{Prepare: imitateMac})
	w.sh(h, "root", `nsenter -m -t "$(systemctl show -P MainPID ssh)" mount -t tmpfs none /proc`)
	key := filepath.Join(w.dir, "artifact-key")
	w.sys("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key)
	w.must("fleet", "artifact", "trust", key+".pub")

	w.with(w.macArtifact("1.0.0", key), func() {
		w.install(h, "dana", "mac")
		w.sh(h, "dana", "test -f ~/Library/LaunchAgents/example.fleet.fleet-agent.plist")
		w.must("fleet", "wait", "mac", "--for", "ready", "--timeout", "4m")
		blockers := w.show("mac").Readiness.Blockers
		if !slices.ContainsFunc(blockers, func(b wire.Blocker) bool { return b.Code == "not_at_boot" }) {
			t.Errorf("want the warning not_at_boot, got %+v", blockers)
		}
		w.must("fleet", "exec", "mac", "--", "true")
	})
	w.with(w.macArtifact("2.0.0", key), func() {
		w.must("fleet", "update", "mac")
		w.runs("mac", "2.0.0")
		w.must("fleet", "rollback", "mac")
		w.runs("mac", "1.0.0")
		w.must("fleet", "uninstall", "mac")
	})
	w.nothing(h, "dana", "ls -d "+dataGlob+" ~/Library/LaunchAgents/* 2>/dev/null; pgrep -a -u $(id -u) agentd")
}

// TestDemoOnImitatedMac runs the script of make demo as a Mac would, with the launchd plugin and the stand-ins.
func TestDemoOnImitatedMac(t *testing.T) {
	tier.BeforeRelease(t)
	if runtime.GOARCH != "amd64" {
		t.Skip("an artifact for darwin/arm64 can only contain Mach-O programs")
	}

	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{Prepare: imitateMac})
	key := cmp.Or(os.Getenv("FLEET_SIGN_KEY"), "../../../.keys/artifact-sign")
	const checkout = `mkdir -p "$0/contrib" && cp -a "$1" "$0/bin" && cp -R ../../demo "$0/contrib/" && cp "$2"/* "$0/bin/artifacts/" &&
go build -o "$0/.cache/demo/" ../../demo/terminal ../lab/cmd/loopback && chown -R root: "$0" && chmod -R a+rX,go-w "$0"`

	key, _ = filepath.Abs(key)
	if out, err := exec.Command("sh", "-c", checkout, h.Root()+"/opt/fleet", bin, w.macArtifact("1.0.0", key).dir).CombinedOutput(); err != nil {
		t.Fatalf("sh failed: %v, output %s", err, out)
	}

	w.allowSudo(h)
	w.sh(h, "root", "touch /etc/mac-keeps-proc") // fleet itself runs on this host
	for _, scope := range []string{"user", "system"} {
		said := w.sh(h, "dana", "SCOPE="+scope+" /opt/fleet/contrib/demo/demo.sh >~/said 2>&1 || echo FAILED; cat ~/said")
		if strings.HasPrefix(said, "FAILED") || !strings.Contains(said, "launchd") || !strings.Contains(said, "$ fleet rollback box") {
			t.Fatalf("in %s scope: %s", scope, said)
		}
		w.nothing(h, "dana",
			"ls -d "+dataGlob+" /tmp/fleet-demo-* ~/Library/LaunchAgents/* /Library/LaunchDaemons/* 2>/dev/null; pgrep -a -u $(id -u) 'agentd|planed'")
	}
}
