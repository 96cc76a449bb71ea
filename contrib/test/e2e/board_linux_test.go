//go:build integration

package e2e

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/wallclock"
	"fleet.example/fleet/core/protocol/wire"
)

// board is a copy of an image that has a small disk, no battery for its clock, and no NTP. fleet has no SSH link to it.
type board struct {
	imageWorld
	h     *lab.Host
	clock *wallclock.Clock
}

func TestBoardFrom1970IsRepairedByOrders(t *testing.T) { // R7, R37, R43, R49, R51
	t.Parallel()
	b := bootBoard(t)
	b.approves(b.awaitWaiting("SN-1")[0], "--name", "board", "--label", "role=kiosk")
	b.awaitErased(b.h)
	if skew := b.awaitBlocker("board", wire.CodeClockSkew); skew.Blocks() || !strings.Contains(skew.Remedy, "--repair -- date -u -s @$(date +%s)") {
		t.Errorf("want a warning with the command that sets the clock, got %+v", skew)
	}
	mo := b.newComputer("mo")
	b.must("fleet", "team", "add", "mo", "--key", mo.key+".pub", "--invite", b.dir+"/mo.invite")
	b.must("fleet", "run", "board", "--", "true")
	b.awaitSigner(b.h, "mo")

	b.fillDisk()
	b.logs("team", "rm", "mo")
	b.nothing(b.h, "root", rootDataDir+"/current/agentd signers ls | grep -w mo")
	b.repairDisk()

	b.logs(append(b.release(), "--file", b.file("menu.txt", "tea"))...)
	b.awaitRelease(b.h)
	b.poll("the version", func() error {
		if got := b.show("board").Releases; len(got) != 1 || got[0].Version != "v1" {
			return fmt.Errorf("the board has %+v", got)
		}
		return nil
	})

	b.check(b.clock.Set(0))
	b.must("fleet", "run", "board", "--expires", "10m", "--", "true")
	b.awaitNoBlocker("board", wire.CodeClockSkew)
}

func bootBoard(t *testing.T) board {
	w := newWorld(t)
	if err := wallclock.Build(t.Context(), w.dir, "agentd"); err != nil {
		t.Fatal(err)
	}

	w.env = append(w.env, "FLEET_ARTIFACT_DIR="+w.otherArtifact("board", w.dir+"/agentd").dir)
	b := board{imageWorld: withImage(w)}
	b.h = b.flash("board", "SN-1")
	b.sh(b.h, "root", "echo 'fleet-lasting /var/lib/fleet-agent tmpfs size=400m,nr_inodes=2000,mode=755' >>/etc/fstab")
	var err error
	b.clock, err = wallclock.OnHost(b.h.Root())
	b.check(err)
	b.check(b.clock.Set(time.Until(time.Unix(60, 0))))
	b.boot(b.h)
	b.sh(b.h, "root", "mountpoint /var/lib/fleet-agent")
	return b
}

// fillDisk starts a program that keeps taking every free block and inode.
func (b board) fillDisk() {
	const hog = `cd /var/lib/fleet-agent; mkdir app; i=0
while :; do
  cat /dev/zero >>app/log
  while true >app/$i; do i=$((i + 1)); done
  touch /run/full
  sleep 0.02
done 2>/dev/null`

	b.check(b.h.Put("root", b.file("hog.sh", hog), "/opt/hog.sh", 0o600))
	b.must("fleet", "run", "board", "--", "systemd-run", "--unit", "hog", "sh", "/opt/hog.sh")
	b.nothing(b.h, "root", "ls /run/full 2>&1 >/dev/null")
	b.run("fleet", "probe", "board")
	b.awaitBlocker("board", "disk_floor")
}

func (b board) repairDisk() {
	if out := b.must("fleet", "run", "board", "--repair", "--id", "look", "--", "ls", "/var/lib/fleet-agent"); !strings.Contains(out, "app") {
		b.t.Errorf("want the output of the repair, got %q", out)
	}
	b.sh(b.h, "root", "grep -q /look "+rootDataDir+"/orders") // the reserve has taken the record
	b.must("fleet", "run", "board", "--repair", "--", "sh", "-c", "systemctl stop hog && rm -r /var/lib/fleet-agent/app")
	b.must("fleet", "probe", "board")
}
