//go:build integration

package e2e

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/released"
	"fleet.example/fleet/contrib/test/tier"
)

// onEachLayout runs a test of power cuts on separate disks, which reveal more missing flushes than one disk does. Before a
// release, it runs the test on one disk too.
func onEachLayout(t *testing.T, test func(*testing.T, lab.Layout)) {
	for _, layout := range []lab.Layout{lab.OneDisk, lab.SeparateDisks} {
		t.Run(string(layout), func(t *testing.T) {
			if layout == lab.OneDisk {
				tier.BeforeRelease(t)
			}
			t.Parallel()
			lab.NeedPowerCuts(t)
			test(t, layout)
		})
	}
}

// TestPowerCutLosesNothingThatWasReported cuts the power right after each command. It waits for the machine without an
// SSH login, which would start the user manager and hide a lost linger file.
func TestPowerCutLosesNothingThatWasReported(t *testing.T) { // R6
	t.Parallel()
	onEachLayout(t, func(t *testing.T, layout lab.Layout) {
		w := newWorld(t)
		accounts := []lab.Account{{Name: "dana", NoLinger: true}, {Name: "erin", NoLinger: true}}
		p := outages{w, w.host(lab.HostSpec{Layout: layout, Accounts: accounts})}
		p.sh(p.h, "root", "echo 'dana ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/dana")
		p.afterUnflushedWrite()
		p.afterInstall()
		p.afterUpdate()
		p.afterRotation()
		p.afterSigners()
		p.afterOrder()
		p.afterOrdersInLargeJournal()
		p.thawsDisk()
		p.afterCopies()
		p.afterStop()
		p.afterEnroll()
		p.afterUninstall()
	})
}

func TestPlaneAndDepotSurvivePowerCut(t *testing.T) { // R39, R55
	t.Parallel()
	lab.NeedPowerCuts(t)
	w := newWorld(t)
	w.install(w.host(lab.HostSpec{}), "dana", "box")
	w.must("fleet", "run", "box", "--", "true")
	w.must("fleet", "host", "unlink", "box") // output can now come only from the depot

	// On a shared disk, one program's flush could hide that the other has none.
	w.stopPlane()
	disks := []lab.Disk{w.moveToDisk("plane"), w.moveToDisk("depot")}
	w.startPlane()
	use, killDepot := w.startDepot()
	w.must("fleet", use...)
	w.must("fleet", "run", "box", "--id", "before", "--", "echo", "kept")
	w.must("fleet", "rename", "box", "kiosk")

	w.endPlane(syscall.SIGKILL)
	killDepot()
	for _, disk := range disks {
		if err := disk.PowerCut(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	w.startPlane()
	w.startDepot()

	w.show("kiosk")
	if out := w.must("fleet", "order", "output", "before"); out != "kept\n" {
		t.Errorf("got the output %q, want %q", out, "kept\n")
	}

	w.awaitCheckIn("kiosk")
	if r := w.run("fleet"); !strings.Contains(r.out, "1 machine") || strings.Contains(r.out+r.err, "recover-rollback") {
		t.Errorf("got %s, want an overview without a rollback", r)
	}
}

// moveToDisk gives a data directory a disk of its own.
func (w *world) moveToDisk(name string) lab.Disk {
	w.t.Helper()
	disk, err := w.lab.Disk(w.t.Context(), name)
	if err != nil {
		w.t.Fatal(err)
	}

	const script = `mkdir -p -m 700 "$1"; mv "$1" "$2"; ln -s "$2" "$1"; sync -f "$2"`
	w.sys("sh", "-ec", script, "sh", filepath.Join(w.dir, name), filepath.Join(disk.Dir(), "data"))
	return disk
}

// outages cuts the power of one host, again and again.
type outages struct {
	*world
	h *lab.Host
}

// cut cuts the power, boots the host, and waits for a check-in of each machine.
func (p outages) cut(machines ...string) {
	p.t.Helper()
	ctx, cancel := context.WithTimeout(p.t.Context(), hangAfter)
	defer cancel()

	if err := p.h.PowerCut(ctx); err != nil {
		p.t.Fatal(err)
	}
	if err := p.h.Start(ctx); err != nil {
		p.t.Fatal(err)
	}

	for _, name := range machines {
		p.awaitCheckIn(name)
	}
}

// afterUnflushedWrite shows that the cut loses data. A sync of another program on this computer can save the file, so
// one loss in a few attempts is enough.
func (p outages) afterUnflushedWrite() {
	for range 5 {
		p.sh(p.h, "dana", "rm -f unflushed; sync -f .; echo text >unflushed")
		p.cut()
		if p.sh(p.h, "dana", "cat unflushed 2>/dev/null; true") != "text\n" {
			return
		}
	}
	p.t.Fatal("the power cut keeps a file that was not flushed")
}

func (p outages) afterInstall() {
	p.install(p.h, "dana", "box")
	p.cut("box")
	p.install(p.h, "erin", "by-cron", "--service-manager", "plain")
	p.cut("by-cron", "box")
}

func (p outages) afterUpdate() {
	next := p.otherArtifact("9.0.0", p.agentdVersion("9.0.0"))
	p.with(next, func() { p.must("fleet", "update", "box") })
	p.cut("box")
	p.runs("box", "9.0.0")
	if held := p.sh(p.h, "dana", "cat "+dataGlob+"/held 2>/dev/null; true"); held != "" {
		p.t.Errorf("after the update, automatic updates skip %s", held)
	}
}

func (p outages) afterRotation() {
	p.must("fleet", "rotate", "box", "--wait")
	p.cut("box")
}

func (p outages) afterSigners() {
	key := regexp.MustCompile(`SHA256:\S+`).FindString(p.must("fleet", "signers", "ls", "box"))
	p.must("fleet", "signers", "rm", "box", "--key", key)
	p.cut("box")
	p.fails(255, "refused (signer_unknown)", "order", "submit", "box", "--wait", "--", "true")
	p.must("fleet", "signers", "add", "box")
	p.cut("box")
}

func (p outages) afterOrder() {
	p.must("fleet", "order", "submit", "box", "--id", "once", "--wait", "--", "sh", "-c", "echo ran >>/var/tmp/runs; echo kept")
	p.cut("box")
	if out := p.must("fleet", "order", "output", "once"); out != "kept\n" {
		p.t.Errorf("the order's output is %q after the cut", out)
	}
	p.must("fleet", "order", "submit", "box", "--wait", "--", "true")
	if runs := p.sh(p.h, "dana", "cat /var/tmp/runs"); runs != "ran\n" {
		p.t.Errorf("want one run of the order, got %q", runs)
	}
}

// addRememberedOrders is a script that adds 2,000 finished orders to the journal of a stopped agent.
const addRememberedOrders = `cd ` + dataGlob + `
now=$(date -u +%FT%TZ)
{
	sed 's/,"sum":.*/,"orders":{/' orders
	seq -s , -f '"m_aaaaaaaaaaaaaaaaaaaaaaaaaa/o_%g":{"state":"done","confirmed":true,"signed_at":"'$now'","expires_at":"'$now'"}' 2000
	echo '}}'
} >large
cat large >orders; rm large; sync -f .`

// afterOrdersInLargeJournal cuts the power after orders that only the journal's slots record. Earlier releases must
// then find them too (R38).
func (p outages) afterOrdersInLargeJournal() {
	p.must("fleet", "stop", "box")
	p.sh(p.h, "dana", addRememberedOrders)
	p.must("fleet", "start", "box")
	p.must("fleet", "order", "submit", "box", "--wait", "--", "true") // this one creates the slots
	p.must("fleet", "order", "submit", "box", "--id", "slotted", "--wait", "--", "sh", "-c", "echo ran >>/var/tmp/slotted")
	p.cut("box")

	journalHas := func(p outages, pattern string) {
		p.t.Helper()
		p.nothing(p.h, "dana", "grep -q '"+pattern+"' "+dataGlob+"/orders || echo 'the journal has no "+pattern+"'")
	}
	journalHas(p, `base_sum.*/slotted`)
	p.must("fleet", "order", "submit", "box", "--wait", "--", "true")

	released.Each(p.t, []released.Release{released.Latest, released.Fifteenth}, func(t *testing.T, release released.Release) {
		p := outages{p.as(t), p.h}
		p.with(p.otherArtifact("9.0.1-"+release.Name(), release.Need(t).Agentd()), func() { p.must("fleet", "update", "box") })
		p.must("fleet", "order", "submit", "box", "--wait", "--", "true")
		if release == released.Fifteenth {
			journalHas(p, `/slotted.*,.sum.:`) // it knows no slots, and has rewritten the journal with the same key
		} else {
			journalHas(p, `/slotted.*slot_sum`) // it has kept the order, and still fills slots
		}
		p.must("fleet", "rollback", "box")
		p.runs("box", "9.0.0")
	})

	if runs := p.sh(p.h, "dana", "cat /var/tmp/slotted"); runs != "ran\n" {
		p.t.Errorf("want one run of the order, got %q", runs)
	}
}

// thawsDisk freezes the agent's disk with one command and thaws it with another, as a snapshot script does (R34). It is here
// because only these hosts have disks of their own.
func (p outages) thawsDisk() {
	p.sh(p.h, "root", "findmnt -n -o SOURCE -M /home | grep -q ^/dev/loop")
	defer p.sh(p.h, "root", "fsfreeze -u /home 2>/dev/null; true")

	p.must("fleet", "exec", "box", "--", "sudo", "fsfreeze", "-f", "/home")
	if out := p.must("fleet", "exec", "box", "--", "echo", "frozen"); out != "frozen\n" {
		p.t.Errorf("got the output %q from a frozen disk", out)
	}
	p.must("fleet", "exec", "box", "--", "sudo", "fsfreeze", "-u", "/home")
}

// afterCopies copies a tree and a single file, which are flushed in different ways.
func (p outages) afterCopies() {
	tree := filepath.Join(p.dir, "tree")
	if err := os.Mkdir(tree, 0o755); err != nil {
		p.t.Fatal(err)
	}

	sums := map[string]string{}
	for name, size := range map[string]int{"small": 100, "large": 2 << 20} {
		content := make([]byte, size)
		rand.Read(content)
		if err := os.WriteFile(filepath.Join(tree, name), content, 0o644); err != nil {
			p.t.Fatal(err)
		}
		sums[name] = fmt.Sprintf("%x  -\n", sha256.Sum256(content))
	}

	check := func(path, name string) {
		if got := p.sh(p.h, "dana", "cat "+path+" | sha256sum"); got != sums[name] {
			p.t.Errorf("the copy %s has other content after the cut", path)
		}
	}

	p.must("fleet", "cp", "-r", tree, "box:tree")
	p.cut("box")
	check("tree/small", "small")
	check("tree/large", "large")
	p.must("fleet", "cp", tree+"/large", "box:single")
	p.cut("box")
	check("single", "large")

	// fleet skips these files, which are unflushed, as after an interrupted copy. The backup rules out syncfs.
	p.sh(p.h, "dana", "cp -a tree skipped && head -c 8M /dev/zero >backup")
	p.must("fleet", "cp", "-r", tree+"/.", "box:skipped")
	p.cut("box")
	check("skipped/small", "small")
	check("skipped/large", "large")
	p.sh(p.h, "dana", "rm -f backup")
}

func (p outages) afterStop() {
	p.must("fleet", "stop", "box")
	p.cut()
	p.sh(p.h, "dana", "test -e "+dataGlob+"/latch")
	p.must("fleet", "start", "box")
	p.cut("box")
}

// afterEnroll enrolls root, whose service is in system scope.
func (p outages) afterEnroll() {
	p.carry(p.h, "root")
	e := p.enroll(p.h, "root")
	p.must("fleet", "approve", p.enrollStatus(p.h, "root", "waiting").Code, "--yes", "--name", "kiosk")
	if err := <-e.done; err != nil {
		p.t.Fatalf("cannot enroll: %v: %s", err, p.sh(p.h, "root", "cat enroll.err"))
	}
	p.cut("kiosk")
}

func (p outages) afterUninstall() {
	p.must("fleet", "uninstall", "box")
	p.cut()
	if left := p.sh(p.h, "dana", "find . -name 'fleet-agent*'"); left != "" {
		p.t.Errorf("the cut brought back:\n%s", left)
	}
}
