package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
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
mkdir etc/systemd/system/ssh.service.d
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

// TestTrialScriptReportsEachStep runs the script that people with a Mac are asked to run.
func TestTrialScriptReportsEachStep(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{Prepare: func(root string) error {
		const script = `mkdir -p "$0" && cp -a "$1" "$0/bin" && cp ../../demo/try.sh "$0" && chown -R root: "$0" && chmod -R a+rX,go-w "$0"`
		return exec.Command("sh", "-c", script, filepath.Join(root, "opt/fleet"), bin).Run()
	}})
	w.sh(h, "root", "echo ListenAddress 127.0.0.1 >>/etc/ssh/sshd_config && systemctl restart ssh")
	w.poll("the SSH server on loopback", func() error {
		_, err := h.Exec(t.Context(), "dana", "sh", "-c", "ssh-keyscan -t ed25519 127.0.0.1 | grep -q ssh-ed25519")
		return err
	})
	report := w.sh(h, "dana", `cd && ssh-keygen -q -t ed25519 -N '' -f key && mkdir -p .ssh && cat key.pub >>.ssh/authorized_keys &&
FLEET_BIN=/opt/fleet/bin sh /opt/fleet/try.sh key`)
	t.Log(report)
	_, summary, _ := strings.Cut(report, "== summary")
	if strings.Count(summary, " ok\n") != 8 {
		t.Error("want eight steps that succeed")
	}
	w.nothing(h, "dana", "ls -d "+dataGlob+" /tmp/fleet-try-* 2>/dev/null; pgrep -a -u $(id -u) 'agentd|planed'")
}
