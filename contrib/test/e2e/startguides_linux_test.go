//go:build integration

package e2e

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/lab"
)

// pendingUpgrade gives a host a local mirror with version 2 of a package, whose configuration file the administrator has edited.
const pendingUpgrade = `set -e; mkdir -p /srv/mirror /srv/shop/DEBIAN /srv/shop/etc /srv/lists/partial; cd /srv
echo /etc/shop.conf >shop/DEBIAN/conffiles
for v in 1 2; do
  printf 'Package: shop\nVersion: %s\nArchitecture: all\nMaintainer: -\nDescription: -\n' $v >shop/DEBIAN/control
  echo $v >shop/etc/shop.conf; dpkg-deb -b shop mirror/$v.deb
done
dpkg -i mirror/1.deb; echo edited >/etc/shop.conf
{ cat shop/DEBIAN/control; echo Filename: ./2.deb; echo Size: $(wc -c <mirror/2.deb); echo SHA256: $(sha256sum <mirror/2.deb | cut -c-64); } >mirror/Packages
echo 'deb [trusted=yes] file:/srv/mirror ./' >/etc/apt/sources.list
echo 'Dir::Etc::SourceParts "/dev/null"; Dir::State::Lists "/srv/lists";' >/etc/apt/apt.conf.d/zz-mirror`

func TestServersGuideWorks(t *testing.T) {
	t.Parallel()
	r := newGuideReader(t)
	servers := map[string]*lab.Host{}
	for name, debian13 := range map[string]bool{"web1": false, "web2": lab.HasDebian13(t)} {
		servers[name] = r.host(lab.HostSpec{Name: name, From: []string{"laptop"}, Accounts: administrators, Debian13: debian13})
	}
	r.logsIn(servers)
	key := r.sh(r.laptop, "mo", "ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519 && cat ~/.ssh/id_ed25519.pub")
	r.typesOn(r.laptop, "dana", "echo "+quote(key)+" >mo.pub; ssh-keyscan -T 120 web1.example.net web2.example.net >.ssh/known_hosts")
	for _, h := range servers {
		r.allowSudo(h)
		r.sh(h, "root", "echo 'mo ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/mo")
		r.authorize(h, "dana")
		r.authorize(h, "mo")
		r.sh(h, "root", pendingUpgrade)
	}
	r.answer("--window 02:00-04:00", "--soak 0") // the test cannot wait for the night

	r.types("servers", "Install from an inventory")
	r.types("servers", "Add a colleague")
	r.carry("mo.invite", r.laptop, r.laptop, "mo")
	if said := r.repeatsOn(r.laptop, "mo", "", "servers", "Join as the colleague"); !strings.Contains(said, "uid=0") {
		t.Error("the colleague is not root")
	}
	r.types("servers", "Ask all servers a question", "openssl", " mo ")
	r.sh(r.laptop, "dana", `grep -q '^"web2","openssl' ~/openssl.csv`)
	r.answer("dpkg-query -W openssl |", "grep -q web1 /etc/hostname |")
	r.types("servers", "Ask all servers a question")
	r.sh(r.laptop, "dana", `grep -x '"web1",""' ~/openssl.csv && grep -x '"web2","FAILED"' ~/openssl.csv`)
	r.types("servers", "Patch at night", "2 ok")
	for name, h := range servers {
		r.sh(h, "root", "dpkg-query -W -f '${Version} ${Status}' shop | grep -x '2 install ok installed' && grep -x edited /etc/shop.conf")
		if h.Boots() != 2 {
			t.Errorf("%s has booted %d times", name, h.Boots())
		}
	}
	r.types("servers", "Report from cron")
	r.sh(r.laptop, "dana", "grep -q ^web2, ~/servers.csv")
}

func TestDevicesGuideWorks(t *testing.T) {
	t.Parallel()
	r := newGuideReader(t)
	image := r.host(lab.HostSpec{Name: "image"})
	var kiosks []*lab.Host
	named := map[string]*lab.Host{}
	for _, name := range []string{"k1", "k2", "k3"} {
		named[name] = r.host(lab.HostSpec{Name: name})
		kiosks = append(kiosks, named[name])
	}
	r.logsIn(named)
	r.answer("fleet approve", "fleet approve --yes")
	r.answer("fleet checks", "export FLEET_VIA_DEPOT=1; fleet checks")    // the default at a terminal
	r.answer("--at-boot", "--at-boot --serial-command 'cat /etc/serial'") // the hosts have no firmware

	r.types("devices", "Write the file for the image")
	r.carry("fleet-join.sh", r.laptop, image, "dana")
	r.repeatsOn(image, "root", "", "devices", "Put it into the image")

	for i, h := range kiosks {
		const flash = `cd "$0" && cp -a --parents var/lib/fleet-join etc/systemd/system/fleet-join.service \
			etc/systemd/system/multi-user.target.wants/fleet-join.service "$1" && echo "$2" >"$1/etc/serial"`
		r.sys("sh", "-c", flash, image.Root(), h.Root(), fmt.Sprintf("SN-%d", i+1))
		if err := h.Reboot(t.Context()); err != nil {
			t.Fatal(err)
		}
		r.sh(h, "root", "systemctl disable --now ssh")
	}

	r.poll("all kiosks to ask for approval", func() error {
		table := r.sh(r.laptop, "dana", "/opt/fleet/fleet approve --waiting 2>&1 || true")
		for i, h := range kiosks {
			if !strings.Contains(table, fmt.Sprintf(" SN-%d ", i+1)) {
				return errors.New(table + r.sh(h, "root", "journalctl -u fleet-join -n 20"))
			}
		}
		return nil
	})

	began := time.Now()
	if r.gaveUpOnCopy(r.types("devices", "Approve the kiosks"), began) {
		r.typesOn(r.laptop, "dana", "fleet wait --all --for ready --timeout "+longTimeout)
	}

	r.types("devices", "Deploy a release", "3 ok")
	r.types("devices", "Give CI a key")
	r.typesOn(r.laptop, "dana", "echo Welcome back >build/index.html")
	if said := r.repeatsOn(r.laptop, "dana", openPipe, "devices", "Deploy from CI"); !strings.Contains(said, "3 ok") {
		t.Error("the job did not deploy to three kiosks")
	}

	for _, h := range kiosks {
		r.sh(h, "root", "grep 'Welcome back' /srv/till/index.html")
	}

	r.nothing(r.laptop, "dana", "[ $(/opt/fleet/fleet ls --release till=v2 --jsonl | wc -l) = 3 ] || echo not all kiosks report the version")
	r.types("devices", "Give each site its own rules")
	r.types("devices", "Answer a support call", "fleet.freeze=till")
	r.sh(r.laptop, "dana", "grep 'Welcome back' ~/index.html")
}
