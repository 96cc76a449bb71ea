//go:build integration

package e2e

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
)

// TestPlaneStartsFromInstallInHome has no package, and programs in a home that no other account can enter.
func TestPlaneStartsFromInstallInHome(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{})
	const bin = "/home/dana/.local/bin"
	w.sh(h, "dana", "mkdir -p "+bin+"; chmod 700 ~; ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519")
	w.sys("cp", "-aT", w.bin, h.Root()+bin)
	w.sh(h, "root", "chown -R dana "+bin+"; echo 127.0.0.1 fleet.example.org >>/etc/hosts")

	page, err := os.ReadFile("../../../docs/guides/start.md")
	if err != nil {
		t.Fatal(err)
	}
	typed := strings.Split(w.sectionCommands(string(page), "A plane without root"), "\n")
	const path = "PATH=" + bin + ":$PATH\n"
	made := w.sh(h, "dana", path+typed[0]+"\nexec >plane.log 2>&1 </dev/null\n"+typed[1])
	w.nothing(h, "dana", path+"planed status --data ~/plane 2>&1 >/dev/null")
	login := strings.Replace(typed[2], "sha256:747e…", regexp.MustCompile(`sha256:\w+`).FindString(made), 1)
	t.Log(w.sh(h, "dana", path+login+" 2>&1 && fleet ls"))

	setup := "umask 077; " + bin + "/planed setup --url https://fleet.example.org 2>&1"
	w.sh(h, "root", "mv "+bin+"/depotd /root; "+setup+"; test $? = 5 -a ! -e /usr/local/bin/planed && mv /root/depotd "+bin)
	t.Log(w.sh(h, "root", setup))
	w.sh(h, "root", "runuser -u fleet -- planed status")
	before := strings.Fields(w.sh(h, "root", servicePIDs))
	w.sh(h, "root", "echo another version >>"+bin+"/depotd; "+setup+" && cmp "+bin+"/depotd /usr/local/bin/depotd")
	if after := strings.Fields(w.sh(h, "root", servicePIDs)); after[0] != before[0] || after[1] == before[1] {
		t.Errorf("want a restart of the depot alone, got the processes %v and then %v", before, after)
	}

	// A program in /usr/bin gets no copy, and a later package replaces the copies and their units.
	w.sh(h, "root", "set -e; cp "+bin+"/planed "+bin+"/depotd /usr/bin; echo a third >>/usr/bin/depotd; /usr/bin/planed setup; test -L /usr/local/bin/depotd")
	w.sh(h, "root", `set -ex; test -L /usr/local/bin/planed; plane=$(systemctl show -P MainPID planed)
install `+bin+`/depotd /usr/bin; /usr/bin/planed setup
test /proc/$(systemctl show -P MainPID depotd)/exe -ef /usr/bin/depotd; test $(systemctl show -P MainPID planed) = $plane`)
	w.sys("cp", "../../units/planed.service", "../../units/depotd.service", h.Root()+"/usr/lib/systemd/system")
	w.sys("cp", "../../pack/plane/postinstall.sh", h.Root()+"/root")
	w.sh(h, "root", `set -ex; sh /root/postinstall.sh; systemctl start planed-backup.service
for name in planed depotd; do
  test /proc/$(systemctl show -P MainPID $name)/exe -ef /usr/bin/$name; test $(command -v $name) -ef /usr/bin/$name
  systemctl is-enabled $name; test -e /etc/systemd/system/multi-user.target.wants/$name.service
done`)
}
