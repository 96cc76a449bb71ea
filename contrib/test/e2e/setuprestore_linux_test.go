//go:build integration

package e2e

import (
	"errors"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/protocol/wire"
)

const (
	giveOptions = `set -e
printf '#!/bin/sh\ncat >/dev/null\n' >/usr/local/bin/tell; chmod 755 /usr/local/bin/tell
install -d -o fleet -m 700 /etc/planed
printf '%s\n' [Service] ExecStart= 'ExecStart=/usr/bin/planed serve --data /var/lib/fleet --notify /usr/local/bin/tell' \
  Environment=PLANED_CONFIG=/etc/planed/options >/etc/systemd/system/planed.service.d/override.conf
runuser -u fleet -- sh -c 'umask 077; echo check-interval = 10s >/etc/planed/options'
systemctl daemon-reload; systemctl restart planed`

	// emptyServer leaves only the home, and the programs of an archive. The host keeps its address, as a new one would get the name.
	emptyServer = `set -e
systemctl disable --now planed depotd planed-backup.timer
mv /usr/bin/planed /usr/bin/depotd /usr/local/sbin
rm -r /var/lib/fleet* /var/lib/private/fleet* /var/log/fleet /var/backups/fleet* /etc/fleet-* /etc/planed /usr/local/bin/tell \
  /etc/systemd/system/planed* /usr/lib/systemd/system/planed.service /usr/lib/systemd/system/depotd.service /usr/local/lib/systemd/system/planed*
userdel fleet; systemctl daemon-reload`

	// killRestore ends a restore between the plane and the depot.
	killRestore = `cd /home/dana; mkdir /root/kills; printf '#!/bin/sh\nkill -KILL $PPID\n' >/root/kills/systemd-run; chmod +x /root/kills/*
PATH=/root/kills:$PATH planed setup --restore latest.backup
test $? = 137 && test -e /var/lib/fleet/plane.db && ! systemctl is-enabled planed`

	isWholeServer = `set -ex
for unit in planed depotd planed-backup.timer; do systemctl is-enabled $unit; systemctl is-active $unit; done
process() { echo /proc/$(systemctl show -P MainPID $1); }
test $(stat -c %U $(process planed)) = fleet; test $(stat -c %u $(process depotd)) -gt 60000
grep -a /usr/local/bin/tell $(process planed)/cmdline; planed status | grep '^interval *10s'
test -z "$(find /var/lib/fleet /etc/planed ! -user fleet)"; test -e /var/log/fleet/audit.log; test ! -e /var/lib/fleet/root.key
for word in $(grep ^depot /home/dana/fleet.invite | cut -d' ' -f2); do if grep -rF -e "$word" /var/lib/fleet; then exit 1; fi; done`
)

// TestServerComesBackFromItsBackup follows docs/guides/backup.md (R54, R57).
func TestServerComesBackFromItsBackup(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	kiosk := w.host(lab.HostSpec{Name: "kiosk", Accounts: []lab.Account{{Name: "dana"}, {Name: "sam"}}})
	late := w.host(lab.HostSpec{Name: "late", NetAdmin: true})
	server := w.freshServer(lab.HostSpec{From: []string{"kiosk", "late"}})
	url := "--url https://" + server.Addr()
	w.setup(server, 0, "/home/dana/fleet-recovery.key\nscp dana@", url)
	w.sh(server, "root", giveOptions)
	dana, invite := w.freshLaptop(server)
	dana.must("fleet", "login", "--invite-file", invite, "--new-team", dana.dir+"/team")
	mo := dana.newAdministrator(server, "mo")
	dana.install(kiosk, "dana", "kiosk")
	dana.must("fleet", "wait", "kiosk", "--for", "ready", "--timeout", longTimeout)
	dana.must("fleet", "run", "kiosk", "--release", "prices=v1", "--file", dana.saveScript("prices.txt", "tea 3"), "--", "cat", "prices.txt")

	// An old backup needs attention until its hint has run. The key can be replaced.
	w.sh(server, "root", `echo '{"at": "2020-01-01T00:00:00Z"}' >/var/lib/fleet/backup.json`)
	dana.shows("sudo planed setup", "overview")
	w.setup(server, 0, "", "")
	dana.shows(`"overdue": false`, "overview", "--json")
	w.setup(server, 9, "--recovery-key", "--new-recovery-key")
	w.sh(server, "dana", "cd; mv fleet-recovery.key old.key")
	w.setup(server, 0, "", "--new-recovery-key")
	w.sh(server, "root", "systemctl start planed-backup.service")
	w.sh(server, "dana", `set -e; cd; cp /var/backups/fleet-server/latest.backup .; head -c -1 latest.backup >cut.backup
planed setup --restore latest.backup --unpack files; test ! -e files/plane/root.key -a ! -e files/depot/slots
planed restore --data files/plane --accept-lost-deletions files/plane/store.db`)
	w.setup(server, 9, "systemctl stop planed", "--restore latest.backup")

	mo.must("fleet", "team", "status")
	dana.run("fleet", "team", "rm", "mo") // its exit code depends on the time of the next check-in
	dana.joinBehindFirewall(late, "late")
	dana.shows("root", "run", "late", "--", "id", "-un")
	dana.install(kiosk, "sam", "sold")
	dana.must("fleet", "delete", "sold")
	w.sh(server, "root", emptyServer)
	w.setup(server, 9, "", "--restore cut.backup")
	w.setup(server, 9, "--recovery-key", "--restore latest.backup --recovery-key old.key")
	w.setup(server, 9, "--ca-pin", "--restore latest.backup --ca-pin sha256:"+strings.Repeat("0", 64))
	w.nothing(server, "root", "ls -d /var/lib/fleet* /etc/fleet-* /usr/local/bin/planed 2>/dev/null")
	w.sh(server, "root", killRestore)
	w.setup(server, 9, "--restore latest.backup", url)
	w.setup(server, 0, "fleet login --invite-file fleet.invite", "--restore latest.backup")
	w.sh(server, "root", isWholeServer)
	if status := w.sh(server, "root", "planed status 2>&1"); !strings.Contains(status, wire.RestoredHint) {
		t.Errorf("want the lines of the hint for a restored server, got %s", status)
	}

	// Even with the invitation, a computer that has missed a removal cannot open the server, because the machine knows better.
	_, invite = w.freshLaptop(server)
	mo.fails(9, "server_restored", "login", "--json")
	mo.awaitLaterList(invite)
	dana.shows("late joined after the backup\nfleet admit --again", "login", "--invite-file", invite)

	// Of the two machines that the backup does not have, the deleted one stays out (R57).
	w.poll("the machine's request", func() error {
		if r := dana.run("fleet", "admit", "late", "--again"); r.exit != 0 {
			return errors.New(r.String())
		}
		return nil
	})
	dana.must("fleet", "wait", "late", "--for", "ready", "--timeout", longTimeout)
	dana.shows("root", "run", "late", "--", "id", "-un")
	dana.fails(9, "was deleted", "admit", "sold", "--again")
	dana.fails(5, "", "show", "sold")

	mo.fails(4, "", "login")
	dana.must("fleet", "release", "get", "prices", dana.dir+"/got")
	dana.shows("tea 4", "run", "kiosk", "--release", "prices=v2", "--file", dana.saveScript("prices.txt", "tea 4"), "--", "cat", "prices.txt")

	// On the same host, the audit file does the administrator's part, and the depot keeps what it has.
	w.sh(server, "root", "planed backup --server")
	dana.must("fleet", "delete", "kiosk")
	w.nothing(server, "root", "grep -q machine.delete /var/log/fleet/audit.log || echo not copied yet")
	w.sh(server, "root", "systemctl stop planed; : >/var/lib/fleet/plane.db")
	const again = "--restore /var/backups/fleet-server/latest.backup"
	w.sh(server, "root", `echo '{"dsn_file": "/etc/planed/dsn"}' >/var/lib/fleet/postgres.json; chown fleet /var/lib/fleet/postgres.json`)
	w.setup(server, 5, "/etc/planed/dsn is missing\n--database-lost", again)
	w.sh(server, "root", "systemctl is-active depotd && test ! -s /var/lib/fleet/plane.db && rm /var/lib/fleet/postgres.json")
	w.setup(server, 0, "audit.log.before-restore.1", again)
	w.nothing(server, "root", "[ $(grep -cF plane.restore /var/log/fleet/audit.log) = 2 ] || echo not copied yet")
	w.setup(server, 1, "before-restore", again+" --replay-audit /var/log/fleet/audit.log")
	w.setup(server, 0, "deleted", again+" --replay-audit /var/log/fleet/audit.log.before-restore.1")
	dana.must("fleet", "login")
	dana.fails(5, "", "show", "kiosk")

	// A setup that came before the restore gives way.
	w.sh(server, "root", "systemctl stop planed depotd; rm -r /var/lib/fleet /var/lib/private/fleet-depot /var/log/fleet /etc/fleet-*")
	w.setup(server, 0, "", url+" --recovery-key needless.key")
	w.setup(server, 0, "unused", "--restore latest.backup --accept-lost-deletions")
	w.sh(server, "root", isWholeServer+"\ntest ! -e /var/backups/fleet-server/latest.backup")
	dana.must("fleet", "login")
}

// TestRestoreOutlivesTheOnlyCurrentComputer loses dana's computer with the server, so that only a machine knows her last change (R54).
func TestRestoreOutlivesTheOnlyCurrentComputer(t *testing.T) {
	tier.BeforeRelease(t)
	t.Parallel()
	w := newWorld(t)
	kiosk := w.host(lab.HostSpec{Name: "kiosk"})
	server := w.freshServer(lab.HostSpec{From: []string{"kiosk"}})
	w.setup(server, 0, "", "--url https://"+server.Addr())
	w.sh(server, "root", giveOptions)
	dana, invite := w.freshLaptop(server)
	dana.must("fleet", "login", "--invite-file", invite, "--new-team", dana.dir+"/team")
	ira := dana.newAdministrator(server, "ira")
	mo := dana.newAdministrator(server, "mo")
	dana.install(kiosk, "dana", "kiosk")
	dana.must("fleet", "wait", "kiosk", "--for", "ready", "--timeout", longTimeout)
	w.sh(server, "root", "planed backup --server && cp /var/backups/fleet-server/latest.backup /home/dana")
	dana.must("fleet", "team", "add", "ira", "--admin=false")
	dana.run("fleet", "team", "rm", "ira") // its exit code depends on the time of the next check-in
	w.sh(server, "root", emptyServer)
	w.setup(server, 0, "", "--restore latest.backup")

	_, invite = w.freshLaptop(server)
	mo.awaitLaterList(invite)
	mo.fails(9, "to dana, who", "login", "--invite-file", invite, "--accept-risk", "absent-machines,old-access")
	ira.fails(9, "team_list_older", "login", "--invite-file", invite, "--accept-risk", "lost-change", "--json")
	mo.shows("", "login", "--invite-file", invite, "--accept-risk", "lost-change")
	ira.fails(4, "", "login")
	mo.showsSoon("Nothing needs attention", "overview")
	mo.shows("2 members", "team", "status")

	// A restore takes the URL of a later rotation, and the backup then needs a successor.
	moved := "https://" + server.Addr() + ":9443"
	w.sh(server, "root", "systemctl stop planed")
	w.setup(server, 0, "--url https://"+server.Addr(), "--restore latest.backup --accept-lost-deletions --url "+moved)
	mo.must("fleet", "login", moved, "--key", mo.dir+"/key", "--ca-pin", strings.Fields(w.sh(server, "dana", "grep ^ca-pin ~/fleet.invite"))[1])
	mo.shows(`"before_rotation": true`+"\nold_backup", "overview", "--json")
	w.setup(server, 0, "", "")
	mo.shows(`"overdue": false`, "overview", "--json")
}

// newAdministrator adds a person to the team, and returns that person's computer.
func (w *world) newAdministrator(server *lab.Host, name string) *world {
	w.t.Helper()
	laptop, _ := w.freshLaptop(server)
	key := laptop.dir + "/key"
	w.sys("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key)
	w.must("fleet", "team", "add", name, "--key", key+".pub", "--admin", "--invite", key+".invite")
	laptop.must("fleet", "login", "--invite-file", key+".invite", "--key", key)
	return laptop
}

// awaitLaterList tries to open a restored server, until a machine has returned with a list that this computer lacks.
func (w *world) awaitLaterList(invite string) {
	w.t.Helper()
	w.poll("the machine's return", func() error {
		if r := w.run("fleet", "login", "--invite-file", invite, "--json"); !strings.Contains(r.err, "team_list_older") {
			return errors.New(r.String())
		}
		return nil
	})
}
