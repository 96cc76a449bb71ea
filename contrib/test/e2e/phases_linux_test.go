//go:build integration

package e2e

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/released"
	"fleet.example/fleet/core/protocol/wire"
)

// withoutSSH makes orders and a depot the only way to these machines. It returns the function that stops the depot.
func (w *world) withoutSSH(names ...string) (stopDepot func()) {
	w.t.Helper()
	w.must("fleet", "wait", "--all", "--for", "ready", "--timeout", longTimeout)
	w.must("fleet", "run", "--all", "--", "true") // records their addresses
	for _, name := range names {
		w.must("fleet", "host", "unlink", name)
	}
	use, stop := w.startDepot()
	w.must("fleet", use...)
	return stop
}

// awaitPhase waits until the plane shows the only order of a batch in this phase.
func (w *world) awaitPhase(batch, phase string) {
	w.t.Helper()
	w.poll("the phase "+phase, func() error {
		if list := w.must("fleet", "order", "ls", "--batch", batch); !strings.Contains(list, "running ("+phase) { // a download adds its progress
			return errors.New(list)
		}
		return nil
	})
}

// wantSequence checks that the text has these parts, in this sequence.
func (w *world) wantSequence(text string, parts ...string) {
	w.t.Helper()
	rest := text
	for _, part := range parts {
		var found bool
		if _, rest, found = strings.Cut(rest, part); !found {
			w.t.Errorf("want %q in this sequence, but %q is missing:\n%s", parts, part, text)
			return
		}
	}
}

func TestChangeThatCutsNetworkIsUndone(t *testing.T) { // R47
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{NetAdmin: true})
	w.install(h, "dana", "kiosk")
	w.allowSudo(h)
	w.withoutSSH("kiosk")

	// The rule spares connections that exist, as a real firewall does, so only a new one shows the damage.
	cut := w.saveScript("cut.sh",
		`sudo nft "add table inet $1; add chain inet $1 out { type filter hook output priority 0; }; add rule inet $1 out tcp flags syn drop" && echo cut`)
	back := w.saveScript("back.sh", `sudo nft delete table inet "$1" && echo mended`)
	r := w.fails(1, "undone, because the machine did not reach the plane",
		"run", "kiosk", "--id", "firewall", "--script", cut, "--undo", back, "--within", "15s", "--", "strict")
	w.wantSequence(r.out, "cut\n", "mended\n")
	w.wantSequence(r.err, "did not reach the plane within 15s", "the change is undone")
	if o := w.order("kiosk/firewall"); o.Code != wire.OrderUndone || o.Phase != wire.PhaseVerify {
		t.Errorf("the plane has %+v", o)
	}

	w.awaitCheckIn("kiosk")
	direct := w.saveScript("direct.sh", `"$FLEET_AGENTD" proxy set --proxy off`)
	w.fails(1, "undone, because the machine did not reach the plane", "run", "kiosk", "--undo", direct, "--within", "15s", "--",
		"sh", "-c", `"$FLEET_AGENTD" proxy set --force --proxy http://127.0.0.1:1`)
}

func TestReleaseThatCrashesLaterStopsAtCanary(t *testing.T) { // R42, R47
	t.Parallel()
	w := newWorld(t)
	h, names := w.installAccounts(3)
	w.withoutSSH(names...)
	const start = `kill $(cat ~/pid 2>/dev/null) 2>/dev/null; cd; sh till >/dev/null 2>&1 & echo $! >~/pid`
	deploy := w.saveScript("deploy.sh", `cp ~/till ~/till.old 2>/dev/null; cp till ~/till; rm -f ~/served; `+start)
	back := w.saveScript("back.sh", `cp ~/till.old ~/till; `+start)
	healthy := w.saveScript("healthy.sh", `kill -0 $(cat ~/pid) && touch ~/served`)
	rollOut := func(id, till, soak string) result {
		return w.run("fleet", "run", "-l", "env=prod", "--id", id, "--canary", "1", "--file", w.saveScript("till", till),
			"--script", deploy, "--verify", healthy, "--soak", soak, "--undo", back)
	}

	const good = "exec sleep 1000\n"
	if r := rollOut("v1", good, "1s"); r.exit != 0 {
		t.Fatalf(`rollOut("v1", good, "1s"): got %+v, want exit 0`, r)
	}

	r := rollOut("v2", "until [ -e served ]; do sleep 0.1; done\n", "2m")
	w.wantSequence(r.err, "undone, because --verify failed during the soak", "0 ok, 1 failed, 2 not begun")
	w.wantSequence(w.must("fleet", "order", "show", "v2"), "failed", "--canary 1 --max-failed 1", "2 cancelled (batch_failed)", "1 done (undone), exit 1")
	for _, name := range names {
		if runs := w.sh(h, name, `cd; cat till; cat /proc/$(cat pid)/comm`); runs != good+"sleep\n" {
			t.Errorf("%s runs %q", name, runs)
		}
	}
}

func TestPatchNightNeverHasTwoMachinesDown(t *testing.T) { // R42, R47
	t.Parallel()
	w := newWorld(t)
	names := []string{"one", "two", "three"}
	var hosts []*lab.Host
	for _, name := range names {
		hosts = append(hosts, w.host(lab.HostSpec{Name: name}))
		w.install(hosts[len(hosts)-1], "dana", name)
	}
	w.withoutSSH(names...)
	patch := w.saveScript("patch.sh", `touch /tmp/before-reboot; date +%s%N >~/down; echo patched`)
	healthy := w.saveScript("healthy.sh", `test ! -e /tmp/before-reboot && date +%s%N >~/up && echo healthy`)

	w.sh(hosts[0], "root", `printf 'dana ALL=(root) NOPASSWD: /usr/bin/id\ndana ALL=(root) /sbin/reboot\n' >/etc/sudoers.d/dana`)
	w.fails(3, "NOPASSWD: /sbin/reboot", "run", "one", "--script", patch, "--reboot")
	w.sh(hosts[0], "dana", "test ! -e ~/down")
	for _, h := range hosts {
		w.sh(h, "root", `echo 'dana ALL=(root) NOPASSWD: /sbin/reboot' >/etc/sudoers.d/dana`)
	}

	r := w.run("fleet", "run", "--all", "--parallel", "1", "--script", patch, "--reboot", "--soak", "0", "--verify", healthy)
	if r.exit != 0 {
		t.Fatalf("run: got %+v, want exit 0", r)
	}
	var outages [][2]int64 // the hosts share one clock
	for i, h := range hosts {
		w.wantSequence(r.out, names[i]+": patched\n", names[i]+": healthy\n")
		var down, up int64
		if _, err := fmt.Sscan(w.sh(h, "dana", "cat ~/down ~/up"), &down, &up); err != nil || h.Boots() != 2 {
			t.Errorf("%s has booted %d times: %v", names[i], h.Boots(), err)
		}
		outages = append(outages, [2]int64{down, up})
	}
	slices.SortFunc(outages, func(a, b [2]int64) int { return cmp.Compare(a[0], b[0]) })
	if outages[0][1] > outages[1][0] || outages[1][1] > outages[2][0] {
		t.Errorf("two machines were down at once: %v", outages)
	}
}

// The script schedules a reboot, and SSH stays away for longer than an attached client reconnects.
func TestOutputOverSSHGoesOnAfterReboot(t *testing.T) { // R47
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{})
	w.install(h, "dana", "box")
	w.allowSudo(h)
	w.must("fleet", "wait", "box", "--for", "ready", "--timeout", longTimeout)

	patch := w.saveScript("patch.sh", `echo patched; touch /tmp/before-reboot; sudo touch /etc/ssh/sshd_not_to_be_run; sudo shutdown -r +10`)
	healthy := w.saveScript("healthy.sh",
		`test ! -e /tmp/before-reboot && sleep 16 && sudo rm /etc/ssh/sshd_not_to_be_run && sudo systemctl start ssh && echo healthy`)
	ended := make(chan result, 1)
	go func() { ended <- w.run("fleet", "run", "box", "--id", "patch", "--script", patch, "--verify", healthy) }()
	w.awaitPhase("patch", wire.PhaseReboot)
	if err := h.Reboot(t.Context()); err != nil {
		t.Fatal(err)
	}

	if r := <-ended; r.exit != 0 || r.out != "patched\nhealthy\n" || !strings.Contains(r.err, "verifying the change\nagentd: the change is verified\n") {
		t.Errorf("got %+v, want exit 0, the output from both boots and a verified change", r)
	}
}

// holdOnce is a shell function that waits for a power cut, the first time that it is called with a word.
const holdOnce = `hold() { [ -e ~/held-$1 ] && return; touch ~/held-$1; sync ~; touch /tmp/at-$1; sleep 1000; }
ran() { echo $1 >>~/ran; sync ~/ran ~; }
`

func TestPowerCutInEveryPhase(t *testing.T) { // R38, R47
	t.Parallel()
	onEachLayout(t, func(t *testing.T, layout lab.Layout) {
		w := newWorld(t)
		p := outages{w, w.host(lab.HostSpec{Layout: layout})}
		w.install(p.h, "dana", "kiosk")
		w.allowSudo(p.h)
		// The power cut comes in place of the reboot.
		w.sh(p.h, "root", `rm /sbin/reboot; printf '#!/bin/sh\ntouch /tmp/at-reboot\n' >/sbin/reboot; chmod 755 /sbin/reboot`)
		p.inChangeThatWorks(w.withoutSSH("kiosk"))
		p.inChangeThatIsUndone()
	})
}

// cutAt cuts the power when a script has reached this place, and the plane shows the phase.
func (p outages) cutAt(batch, phase, place string) {
	p.t.Helper()
	p.poll("the place "+place, func() error {
		_, err := p.h.Exec(p.t.Context(), "root", "test", "-e", "/tmp/at-"+place)
		return err
	})
	p.awaitPhase(batch, phase)
	p.cut()
}

func (p outages) inChangeThatWorks(stopDepot func()) {
	deploy := p.saveScript("deploy.sh", holdOnce+`ran script; cat release`)
	healthy := p.saveScript("healthy.sh", holdOnce+`hold verify; [ -e /tmp/passed ] && hold soak; touch /tmp/passed; echo "$(cat release) $1 $COLOUR"`)
	if err := p.h.PowerCut(p.t.Context()); err != nil {
		p.t.Fatal(err)
	}

	p.must("fleet", "run", "kiosk", "--id", "good", "--detach", "--file", p.saveScript("release", "v2\n"), "--env", "COLOUR=red", "--fetch", "release",
		"--script", deploy, "--reboot", "--verify", healthy, "--soak", "1s", "--", "now")
	stopDepot()
	if err := p.h.Start(p.t.Context()); err != nil {
		p.t.Fatal(err)
	}

	p.awaitPhase("good", wire.PhaseDownload)
	p.cut()
	p.startDepot()
	p.cutAt("good", wire.PhaseReboot, "reboot")
	p.cutAt("good", wire.PhaseVerify, "verify")
	p.cutAt("good", wire.PhaseSoak, "soak")
	p.must("fleet", "order", "wait", "good", "--timeout", longTimeout)

	r := p.run("fleet", "order", "output", "good")
	p.wantSequence(r.out, "v2\n", "v2 now red\n", "v2 now red\n")
	p.wantSequence(r.err, "the change is verified")
	p.must("fleet", "order", "output", "good", "--to", p.dir+"/fetched")
	p.wantFile("fetched/kiosk/release", "v2\n")
	if ran := p.sh(p.h, "dana", "cat ~/ran; rm ~/ran"); ran != "script\n" {
		p.t.Errorf("want one run of the script, got %q", ran)
	}
}

func (p outages) inChangeThatIsUndone() {
	p.must("fleet", "run", "kiosk", "--id", "bad", "--detach", "--reboot",
		"--script", p.saveScript("deploy.sh", holdOnce+`ran script; hold script`),
		"--undo", p.saveScript("back.sh", holdOnce+`ran undo; hold undo`),
		"--verify", p.saveScript("healthy.sh", holdOnce+`ran verify; hold again`))

	p.cutAt("bad", wire.PhaseScript, "script")
	p.cutAt("bad", wire.PhaseUndo, "undo")
	p.cutAt("bad", wire.PhaseUndoReboot, "reboot")
	p.cutAt("bad", wire.PhaseUndoVerify, "again")
	p.fails(143, "undone, because the script did not succeed", "order", "wait", "kiosk/bad", "--timeout", longTimeout)
	if ran := p.sh(p.h, "dana", "cat ~/ran"); ran != "script\nundo\nundo\nverify\nverify\n" {
		p.t.Errorf("these scripts have run: %q", ran)
	}

	p.nothing(p.h, "dana", "find ~/.local/share/fleet-agent/*/sessions -name script -o -name files -o -name carry")
}

// The orders have no phases. The machine's firewall keeps it from the depot until the window of the second has closed.
func TestDownloadIsNoPartOfCommand(t *testing.T) { // R39
	t.Parallel()
	w := newWorld(t)
	p := outages{w, w.host(lab.HostSpec{NetAdmin: true})}
	w.install(p.h, "dana", "kiosk")
	w.withoutSSH("kiosk")
	w.sh(p.h, "root",
		`nft "add table inet f; add chain inet f out { type filter hook output priority 0; }; add rule inet f out tcp dport 8444 reject with tcp reset"`)

	menu := w.saveScript("menu", "soup\n")
	w.must("fleet", "order", "submit", "kiosk", "--id", "slow", "--file", menu, "--timeout", "10s", "--", "cat", "menu")
	w.must("fleet", "order", "submit", "kiosk", "--id", "late", "--file", menu, "--not-before", "1s", "--expires", "40s", "--", "cat", "menu")
	w.awaitPhase("slow", wire.PhaseDownload)
	w.awaitPhase("late", wire.PhaseDownload)
	p.cut()

	w.poll("the end of the window", func() error {
		if o := w.order("kiosk/late"); time.Now().Before(o.ExpiresAt.Time) {
			return fmt.Errorf("it is open until %s", o.ExpiresAt)
		}
		return nil
	})

	w.sh(p.h, "root", "nft delete table inet f")
	w.must("fleet", "order", "wait", "kiosk/slow", "--timeout", longTimeout)
	w.fails(125, "", "order", "wait", "kiosk/late", "--timeout", longTimeout)
	if code := w.order("kiosk/late").Code; code != wire.OrderExpiredCode {
		t.Errorf("the late order has the code %q", code)
	}
}

func TestOldAgentNeverMeetsPhases(t *testing.T) { // R42, R47
	t.Parallel()
	lab.Need(t)
	before := newWorldOf(t, released.Third.Need(t).Bin)
	before.env = append(before.env, "FLEET_UPDATES=never")
	h := before.host(lab.HostSpec{})
	before.install(h, "dana", "box")
	now := before.upgradePlane()
	now.awaitCheckIn("box")
	now.fails(3, "fleet update box --or-order", "run", "box", "--soak", "1s", "--", "true")
	now.must("fleet", "update", "box")
	now.must("fleet", "wait", "box", "--for", "ready", "--timeout", longTimeout)

	t.Log("a rollback to the released agent is refused while an order has phases")
	back := now.saveScript("back.sh", "echo back")
	now.must("fleet", "run", "box", "--id", "change", "--detach", "--undo", back, "--", "sh", "-c", "until [ -e go ]; do sleep 0.1; done; exit 7")
	now.awaitPhase("change", wire.PhaseScript)
	now.fails(9, "a multi-phase order is still in progress", "rollback", "box")
	now.sh(h, "dana", "touch go")
	now.fails(7, "", "order", "wait", "change", "--timeout", longTimeout)

	t.Log("a script can update the agent")
	console{now, h, "dana", dataGlob}.gets("next.sh", now.repacked("900.0.0"))
	update := now.saveScript("update.sh", `"$FLEET_AGENTD" update --signed-by "$1" next.sh`)
	now.awaitCheckIn("box")
	now.must("fleet", "run", "box", "--script", update, "--undo", back, "--soak", "1s", "--", now.readFile("artifact-key.pub"))
	now.runs("box", "900.0.0")
}
