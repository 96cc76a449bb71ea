//go:build integration

package e2e

import (
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
)

func TestRemovalsLeaveMountedData(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{})
	w.install(h, "dana", "till")
	w.sh(h, "root", `install -d -o dana /srv/data && echo precious >/srv/data/db
echo 'dana ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/dana`)
	wantData := func(after string) {
		t.Helper()
		if got := w.sh(h, "root", "cat /srv/data/db || true"); strings.TrimSpace(got) != "precious" {
			t.Fatalf("after %s, the mounted file has %q", after, got)
		}
	}
	const mount = "mkdir root && touch own && sudo mount --bind /srv/data root"

	use, _ := w.startDepot()
	w.must("fleet", use...)
	w.fails(3, "/files/root is a mount point", "run", "till", "--file", w.saveScript("app", "x"), "--", "sh", "-c", mount+" && exit 3")
	wantData("an order")

	w.sh(h, "dana", "mkdir old && cd old && "+mount)
	w.fails(9, "/old/root is a mount point", "file", "rm", "-r", "till:old")
	wantData("file rm")
	w.nothing(h, "dana", "find . -name own")

	w.fails(1, "/files/root", "uninstall", "till", "--accept-lost-work")
	wantData("an uninstall")
	w.nothing(h, "dana", "find . -name 'credential*' -o -name versions")
}

func TestFilesOfRootCauseWarningWithRemedy(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{})
	w.install(h, "dana", "till")
	w.sh(h, "root", `mkdir /srv/data && touch /srv/data/db; echo 'dana ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/dana`)
	use, _ := w.startDepot()
	w.must("fleet", use...)
	w.fails(0, "some files of the order remain", "run", "till", "--file", w.saveScript("app", "x"), "--",
		"sudo", "sh", "-c", "mkdir -p unpacked/root && touch unpacked/big && mount --bind /srv/data unpacked/root")
	_, remedy, _ := strings.Cut(w.must("fleet", "probe", "till"), "unmount anything that is mounted there, then run: fleet ")
	remedy, _, _ = strings.Cut(remedy, "\n")
	w.fails(9, "cannot remove some files left behind by orders", "run", "till", "--", "sh", "-c", `"$FLEET_AGENTD" uninstall`)

	w.fails(9, "/unpacked/root is a mount point", strings.Fields(remedy)...)
	w.sh(h, "root", "test -e /srv/data/db && umount ~dana/.local/share/fleet-agent/*/sessions/*/files/unpacked/root")
	w.must("fleet", strings.Fields(remedy)...)
	if out := w.must("fleet", "probe", "till"); strings.Contains(out, "files_left") {
		t.Errorf("the warning has outlasted its remedy:\n%s", out)
	}
	w.nothing(h, "root", "find ~dana -name unpacked")
}
