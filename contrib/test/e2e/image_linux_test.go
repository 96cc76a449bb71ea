//go:build integration

package e2e

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/lab"
)

const (
	firstBootDir = "/var/lib/fleet-join"
	rootDataDir  = "/var/lib/fleet-agent/root"
)

// imageWorld is a team with a disk image, at a plane with a gate token.
type imageWorld struct {
	*world
	teamDir string
	builder *lab.Host // its disk is the image
}

func newImageWorld(t *testing.T) imageWorld { return withImage(newWorld(t)) }

func withImage(plain *world) imageWorld {
	w, t := imageWorld{world: plain}, plain.t
	w.must("planed", "gate", "new", w.dir+"/gate")
	w.stopPlane()
	w.args = append(w.args, "--gate-token-file", w.dir+"/gate")
	w.startPlane()
	use, _ := w.startDepot()
	w.must("fleet", use...)

	file := w.dir + "/fleet-join.sh"
	bundle := []string{"artifact", "bundle", "--image", "kiosk", "--arch", runtime.GOARCH, "--out", file}
	w.fails(5, "requires a team", bundle...)
	w.teamDir = w.dir + "/team"
	w.must("fleet", "team", "init", w.teamDir)
	w.logs(bundle...)
	if st, err := os.Stat(file); err != nil || st.Mode().Perm() != 0o600 {
		t.Fatalf("want a private file, got %v, %v", st, err)
	}

	w.builder = w.host(lab.HostSpec{Name: "builder"})
	if err := w.builder.Put("root", file, "/opt/fleet-join.sh", 0o600); err != nil {
		t.Fatal(err)
	}

	t.Log(w.sh(w.builder, "root", "sh /opt/fleet-join.sh --at-boot --serial-command 'cat /etc/serial' 2>&1"))
	w.sh(w.builder, "root", "test ! -e /var/lib/fleet-agent && test ! -e "+firstBootDir+"/credential")
	return w
}

// logs runs fleet, which must succeed, and returns all that it has printed.
func (w imageWorld) logs(args ...string) string {
	w.t.Helper()
	r := w.run("fleet", args...)
	if r.exit != 0 {
		w.t.Fatalf("fleet %s: %s", strings.Join(args, " "), r)
	}
	w.t.Logf("$ fleet %s\n%s%s", strings.Join(args, " "), r.err, r.out)
	return r.err + r.out
}

// approves runs fleet approve for copies that are on, and returns all that it has printed once they have joined.
func (w imageWorld) approves(args ...string) string {
	w.t.Helper()
	began := time.Now()
	said := w.logs(append([]string{"approve", "--yes"}, args...)...)
	if w.gaveUpOnCopy(said, began) {
		w.must("fleet", "wait", "--all", "--for", "ready", "--timeout", longTimeout)
	}
	return said
}

// gaveUpOnCopy reports whether fleet approve has ended before the first check-in of a copy. It may do so after 45 seconds.
func (w *world) gaveUpOnCopy(said string, began time.Time) bool {
	w.t.Helper()
	gaveUp := strings.Contains(said, "joins when it is back")
	if took := time.Since(began); gaveUp && took < 45*time.Second {
		w.t.Errorf("fleet approve has waited only %s: %s", took, said)
	}
	return gaveUp
}

// flash returns a host with a copy of the image. Its service starts at the next boot.
func (w imageWorld) flash(name, serial string) *lab.Host {
	h := w.host(lab.HostSpec{Name: name, NetAdmin: true})
	w.sys("sh", "-c", `cd "$0" && cp -a --parents opt/fleet-join.sh var/lib/fleet-join etc/systemd/system/fleet-* \
		etc/systemd/system-preset/00-fleet-* etc/systemd/system/multi-user.target.wants/fleet-* "$1" && echo "$2" >"$1/etc/serial"`,
		w.builder.Root(), h.Root(), serial)
	return h
}

func (w imageWorld) boot(h *lab.Host) *lab.Host {
	w.t.Helper()
	w.check(h.Reboot(w.t.Context()))
	return h
}

// cutUplink lasts through boots. The function that it returns waits for a failed attempt in this boot, and mends the uplink.
func (w imageWorld) cutUplink(h *lab.Host) (mend func()) {
	w.sh(h, "root", "ip route add unreachable "+w.lab.PlaneAddr())
	return func() {
		w.nothing(h, "root", "journalctl -b -u fleet-join | grep -q 'cannot reach' || echo no attempt")
		w.sh(h, "root", "ip route del unreachable "+w.lab.PlaneAddr())
	}
}

// awaitWaiting returns the codes of the copies when exactly those with these serial numbers wait.
func (w imageWorld) awaitWaiting(serials ...string) (codes []string) {
	w.t.Helper()
	w.poll("the copies to ask", func() error {
		var doc struct {
			Waiting []struct{ Code, Serial string }
		}
		w.check(json.Unmarshal([]byte(w.must("fleet", "approve", "--waiting", "--json")), &doc))
		var got []string

		codes = nil
		for _, one := range doc.Waiting {
			got = append(got, one.Serial)
			codes = append(codes, one.Code)
		}

		if !slices.Equal(got, serials) {
			return fmt.Errorf("want %v, got %v", serials, got)
		}

		return nil
	})

	return codes
}

// codeOn returns the code that a copy shows.
func (w imageWorld) codeOn(h *lab.Host) (code string) {
	w.t.Helper()
	w.poll("the code", func() error {
		code = strings.TrimSpace(w.sh(h, "root", "journalctl -b -u fleet-join | sed -n 's/.* and the code //p' | tail -n 1"))
		if code == "" {
			return os.ErrNotExist
		}
		return nil
	})
	return code
}

func (w imageWorld) file(name, content string) string {
	path := filepath.Join(w.dir, name)
	w.check(os.MkdirAll(filepath.Dir(path), 0o700))
	w.check(os.WriteFile(path, []byte(content), 0o600))
	return path
}

// release returns the command that publishes a release, which copies /etc/serial to /etc/till.
func (w imageWorld) release() []string {
	return []string{"run", "-l", "role=kiosk", "--release", "till=v1", "--verify", w.file("healthy.sh", "test -e /etc/till"),
		"--script", w.file("deploy.sh", "cat /etc/serial >/etc/till")}
}

func (w imageWorld) awaitRelease(h *lab.Host) {
	w.t.Helper()
	w.nothing(h, "root", "cmp /etc/serial /etc/till 2>&1")
}

func (w imageWorld) awaitErased(h *lab.Host) {
	w.t.Helper()
	w.nothing(h, "root", "ls -d "+firstBootDir+" /opt/fleet-join.sh /etc/systemd/system*/*fleet-join* /boot/*.admission 2>/dev/null")
}

func (w imageWorld) awaitSigner(h *lab.Host, name string) {
	w.t.Helper()
	w.nothing(h, "root", rootDataDir+"/current/agentd signers ls | grep -qw "+name+" || echo no signer "+name)
}

func TestCopiesOfImageJoinAndRunRelease(t *testing.T) { // R7, R49
	t.Parallel()
	w := newImageWorld(t)
	mo := w.newComputer("mo") // the image does not have this member
	w.must("fleet", "team", "add", "mo", "--key", mo.key+".pub", "--invite", w.dir+"/mo.invite")
	mo.must("fleet", "team", "use", w.teamDir, "--invite-file", w.dir+"/mo.invite") // the invitation brings the key that approves copies

	first, rebooted, late := w.boot(w.flash("k1", "SN-1")), w.boot(w.flash("k2", "sn-2")), w.flash("k3", "00:1b:44:11:3a:b7")
	mend := w.cutUplink(late)
	w.boot(late)
	codes := w.awaitWaiting("SN-1", "sn-2")
	w.showsSoon("2 machines wait for approval  fleet approve --waiting", "overview") // it leaves out a count that takes long
	w.logs("approve", "--waiting")
	if code := w.codeOn(w.boot(rebooted)); code != codes[1] {
		t.Errorf("the code was %s before the reboot, and is %s now", codes[1], code)
	}
	w.boot(late)
	mend()
	w.awaitWaiting("00:1b:44:11:3a:b7", "SN-1", "sn-2")

	devices := w.file("devices.csv",
		"\ufeffSerial Number;Name;label.role\r\nSN-1;kiosk-1;kiosk\r\nSN-2;kiosk-2;kiosk\r\n00:1B:44:11:3A:B7;kiosk-3;kiosk\r\nSN-4;kiosk-4;kiosk\r\n")
	w.fails(2, "--yes", "approve", "--from", devices)
	imageWorld{world: mo.world}.approves("--from", devices)
	w.logs(w.release()...)
	identities := map[string]bool{}
	for _, h := range []*lab.Host{first, rebooted, late} {
		w.awaitRelease(h)
		w.awaitErased(h)
		w.awaitSigner(h, "mo")
		identities[w.sh(h, "root", rootDataDir+"/current/agentd id --audience")] = true
	}
	if len(identities) != 3 {
		t.Errorf("the copies share an identity: %v", identities)
	}
	if got, want := w.show("kiosk-2").Labels, map[string]string{"role": "kiosk", "serial": "SN-2", "unconfirmed": "serial"}; !maps.Equal(got, want) {
		t.Errorf("want the labels %v, got %v", want, got)
	}
	w.fails(8, "not currently waiting: SN-4", "approve", "--from", devices, "--yes")

	w.must("fleet", "admit", "spare", "--label", "role=kiosk", "--out", w.dir+"/admissions")
	w.fails(8, "3 ok, 0 failed, 1 waiting", "run", "-l", "role=kiosk", "--", "true")

	w.file("secrets/kiosk-1", "one")
	each := []string{"run", "kiosk-1", "--each", w.dir + "/secrets", "--", "cp", "secrets", "/etc/secret"}
	if r := w.run("fleet", each...); !strings.Contains(r.err, "confirmed") {
		t.Errorf("want the entry withheld, got %s", r)
	}
	w.sh(first, "root", "test ! -e /etc/secret")
	w.must("fleet", "label", "kiosk-1", "unconfirmed-")
	w.must("fleet", each...)
	w.nothing(first, "root", "grep -qx one /etc/secret || echo no entry")
}

func TestCopiesAreHeldReplacedAndRetired(t *testing.T) { // R7, R48, R49
	t.Parallel()
	w := newImageWorld(t)
	real, twin := w.boot(w.flash("k1", "SN-1")), w.boot(w.flash("k2", "SN-1"))
	w.awaitWaiting("SN-1", "SN-1")
	approveListed := []string{"approve", "--yes", "--from", w.file("devices.csv", "serial,name\nSN-1,kiosk-1\n")}
	w.fails(9, "2 machines claim this number", approveListed...)
	if machines := w.machines(); len(machines) > 0 {
		t.Fatalf("want no machine, got %+v", machines)
	}
	w.approves(w.codeOn(real), "--name", "kiosk-1", "--label", "role=kiosk")
	w.fails(9, "kiosk-1 has this number", approveListed...)
	w.logs(w.release()...)

	old := w.show("kiosk-1")
	if said := w.logs("approve", w.codeOn(twin), "--name", "kiosk-1", "--replace", "--with-each", "--yes"); !strings.Contains(said, "fleet delete "+old.ID) {
		t.Errorf("want the command that deletes %s, got\n%s", old.ID, said)
	}
	if got, want := w.show("kiosk-1").Labels, map[string]string{"role": "kiosk", "serial": "SN-1"}; !maps.Equal(got, want) {
		t.Errorf("want the labels %v, got %v", want, got)
	}
	w.awaitRelease(twin)
	w.must("fleet", "run", "kiosk-1", "--", "touch", "/etc/new")
	w.nothing(twin, "root", "ls /etc/new 2>&1 >/dev/null")
	w.must("fleet", "delete", old.ID)

	w.logs("rotate", "gate", "--leave-absent", "--timeout", longTimeout) // the image outlasts it
	spare := w.boot(w.flash("k3", "SN-3"))
	spareCode := w.awaitWaiting("SN-3")[0]
	w.logs("artifact", "retire", "kiosk")
	w.fails(9, "retired", "approve", spareCode, "--yes")
	w.showsSoon(`"gate_refused"`, "overview", "--json")
	if said := w.logs("overview"); strings.Contains(said, "for approval") {
		t.Errorf("want no copy of a retired image, got\n%s", said)
	}

	mo := w.newComputer("mo")
	w.must("fleet", "team", "add", "mo", "--key", mo.key+".pub", "--invite", w.dir+"/mo.invite")
	if said := w.logs("admit", "kiosk-1", "--replace", "--out", w.dir+"/admissions"); !strings.Contains(said, "queued till=v1 for kiosk-1, until") {
		t.Errorf("want the release and its date, got\n%s", said)
	}
	w.sh(spare, "root", "mkdir -p /boot")
	w.check(spare.Put("root", w.dir+"/admissions/kiosk-1.admission", "/boot/kiosk-1.admission", 0o755))
	w.awaitErased(w.boot(spare))
	w.awaitSigner(spare, "mo")
	w.awaitRelease(spare)
	if got, want := w.present("kiosk-1").Labels, map[string]string{"role": "kiosk"}; !maps.Equal(got, want) {
		t.Errorf("want the labels %v, got %v", want, got)
	}
}

// TestAdmissionOutlastsFirstBoot does what the guide's cloud-init does, on a machine that reboots before it has an uplink.
func TestAdmissionOutlastsFirstBoot(t *testing.T) { // R7
	t.Parallel()
	w := imageWorld{world: newWorld(t)}
	root := console{w.world, w.host(lab.HostSpec{NetAdmin: true}), "root", rootDataDir}
	w.logs("admit", "kiosk-[1-2]", "--label", "role=kiosk", "--out", w.dir+"/admissions")
	root.gets("fleet-join.sh", signedBuild{})
	root.getsAdmission("kiosk-1")
	mend := w.cutUplink(root.h)
	root.types("sh fleet-join.sh --at-boot --admission kiosk-1.admission && rm fleet-join.sh kiosk-1.admission", 0, "also after a reboot")
	w.boot(root.h)
	mend()
	w.awaitErased(root.h)

	if said := w.logs("run", "-l", "role=kiosk", "--verify", w.file("healthy.sh", "true"),
		"--", "touch", "/etc/ran"); !strings.Contains(said, "not used their admission yet: kiosk-2") {
		t.Errorf("want a note on kiosk-2, got\n%s", said)
	}
	root.types("stat -c %a /etc/ran", 0, "644")

	// The first-boot service of 4181a42f has stored its own umask.
	w.sh(root.h, "root", `echo '{"umask":63}' >`+rootDataDir+"/login.json")
	w.logs("run", "kiosk-1", "--", "touch", "/etc/ran-again")
	root.types("stat -c %a /etc/ran-again", 0, "644")
}

// TestBootedImageGivesNewKeysAndApprovalWaits moves a disk that has booted to other hardware, which is off when it is approved.
func TestBootedImageGivesNewKeysAndApprovalWaits(t *testing.T) { // R7
	t.Parallel()
	w := newImageWorld(t)
	h := w.boot(w.flash("k1", "SN-1"))
	w.awaitWaiting("SN-1")
	keys := "cd " + rootDataDir + "; grep -ahoE '[A-Za-z0-9_-]{32,}' installation signing-key orders " + firstBootDir + "/credential"
	before := strings.Fields(w.sh(h, "root", keys))
	w.sh(h, "root", "echo SN-2 >/etc/serial")
	code := w.codeOn(w.boot(h))
	after := w.sh(h, "root", keys)
	if len(before) < 4 || slices.ContainsFunc(before, func(key string) bool { return strings.Contains(after, key) }) {
		t.Errorf("want only new keys: first %v, then %s", before, after)
	}

	w.poll("the request", func() error {
		if !strings.Contains(w.must("fleet", "approve", "--waiting"), code) {
			return os.ErrNotExist
		}
		return nil
	})
	w.check(h.PowerOff(t.Context()))
	if said := w.logs("approve", code, "--name", "kiosk", "--yes"); !strings.Contains(said, "joins when it is back") {
		t.Errorf("got %s", said)
	}
	w.must("fleet", "run", "kiosk", "--detach", "--release", "till=v1", "--verify", w.file("healthy.sh", "true"), "--", "touch", "/etc/ran")
	w.check(h.Start(t.Context()))
	w.nothing(h, "root", "ls /etc/ran 2>&1 >/dev/null")
}

// TestEqualDevicesBecomeTwoMachines copies a disk that has booted to hardware that differs in nothing. Its distribution
// disables each unit that has no preset.
func TestEqualDevicesBecomeTwoMachines(t *testing.T) { // R7
	t.Parallel()
	w := newImageWorld(t)
	const applyPresets = `mkdir -p /usr/lib/systemd/system-preset && echo 'disable fleet*' >/usr/lib/systemd/system-preset/85-vendor.preset &&
		cd /etc/systemd/system && systemctl preset fleet-*.service && systemctl is-enabled fleet-*.service`
	first, twin := w.flash("k1", "SN-1"), w.flash("k2", "SN-1")
	w.sh(first, "root", applyPresets)

	code := w.codeOn(w.boot(first))
	w.sys("sh", "-c", `cd "$0" && cp -a --parents var/lib/fleet-join var/lib/fleet-agent "$1"`, first.Root(), twin.Root())
	if got := w.codeOn(w.boot(twin)); got != code {
		t.Fatalf("the devices do not share their keys: %s and %s", code, got)
	}

	w.approves(w.awaitWaiting("SN-1")[0], "--name", "one")
	w.approves(w.awaitWaiting("SN-1")[0], "--name", "other")
	w.must("fleet", "run", "--all", "--", "touch", "/etc/ran")
	for _, h := range []*lab.Host{first, twin} {
		w.awaitErased(h)
		w.sh(h, "root", "test -e /etc/ran")
		w.sh(h, "root", applyPresets) // now for the agent's unit
	}
}

func TestImageWithOpenRC(t *testing.T) { // R7, R29
	t.Parallel()
	needs(t, "busybox")
	if _, err := os.Stat(unpackedOpenRC); err != nil {
		t.Skip("OpenRC is missing; contrib/setup.sh test unpacks it")
	}

	w := imageWorld{world: newWorld(t)}
	w.must("fleet", "team", "init", w.dir+"/team")
	w.must("fleet", "artifact", "bundle", "--image", "kiosk", "--arch", runtime.GOARCH, "--out", w.dir+"/fleet-join.sh")
	h := w.host(lab.HostSpec{NoSystemd: true, Prepare: func(root string) error {
		return exec.Command("sh", "-c", addOpenRC, "sh", unpackedOpenRC, root).Run()
	}})
	w.check(h.Put("root", w.dir+"/fleet-join.sh", "/opt/fleet-join.sh", 0o600))

	// The chroot has no /proc and no /run, like that of a tool that builds images.
	const inChroot = `unshare -m sh -ec 'mount --bind / /mnt; mount --rbind /dev /mnt/dev; chroot /mnt "$@"' sh `
	for prefix, warns := range map[string]bool{inChroot: true, "": false} {
		out := w.sh(h, "root", prefix+"sh /opt/fleet-join.sh --stop-here 2>&1; true") // agentd refuses the flag
		if !strings.Contains(out, "stop-here") || strings.Contains(out, "this is a chroot") != warns {
			t.Errorf("without --at-boot: got %q, want the warning: %t", out, warns)
		}
	}

	w.sh(h, "root", inChroot+`sh /opt/fleet-join.sh --at-boot --serial-command "echo SN-1"`)
	w.check(h.PowerCut(t.Context()))
	w.check(h.Start(t.Context()))
	w.approves(w.awaitWaiting("SN-1")[0])
	if agent := w.awaitCheckIn("SN-1").Agent; agent.ServiceManager != "openrc" {
		t.Errorf("want the service manager openrc, got %+v", agent)
	}

	w.awaitErased(h)
	w.nothing(h, "root", "find /etc/init.d /etc/runlevels -name fleet-join")
}
