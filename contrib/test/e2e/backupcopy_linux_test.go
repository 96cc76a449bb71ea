//go:build integration

package e2e

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
)

// TestWorkstationKeepsServersBackup follows "Back up" and "Restore" in docs/guides/backup.md (R61).
func TestWorkstationKeepsServersBackup(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	server := w.freshServer(lab.HostSpec{})
	w.allowSudo(server)
	dana := w.newComputer("dana")
	w.sh(server, "root", `mkdir -p /etc/systemd/system/planed.service.d; cd /etc/systemd/system/planed.service.d
printf '[Service]\nEnvironment=PLANED_CHECK_INTERVAL=1s PLANED_TEST_FLOOR=200ms\n' >quick.conf; systemctl daemon-reload`)
	dana.must("fleet", w.setupLine(server)...)
	w.sh(server, "root", `cat >/etc/systemd/system/planed.service.d/listen.conf <<END
[Service]
ExecStart=
ExecStart=/usr/bin/planed serve --data /var/lib/fleet --listen :443 --listen :9443
END
systemctl daemon-reload; systemctl restart planed`)
	keysDirs, _ := filepath.Glob(w.dir + "/dana/fleet-keys/*")
	latest := keysDirs[0] + "/latest.backup"

	const onServer = "/var/backups/fleet-server/latest.backup"
	isCurrent := func() bool {
		content, _ := os.ReadFile(latest)
		return string(content) == w.sh(server, "root", "cat "+onServer)
	}
	awaitCopy := func(isDone func() bool) {
		t.Helper()
		w.poll("the copy of the backup", func() error {
			if !isDone() {
				return errors.New("it is outdated")
			}
			return nil
		})
	}
	rotateRoot := func() result {
		said := w.sh(server, "root", "runuser -u fleet -- planed ca new-root 2>&1 && systemctl reload planed")
		return dana.run("fleet", "rotate", "ca", "--to", regexp.MustCompile(`sha256:\w+`).FindString(said))
	}

	// A cron job finds an expired login.
	w.sys("sh", "-c", `sed -i -E 's/("session_expires": ?")20[0-9]{2}/\12001/' `+w.dir+"/dana/.local/state/fleet/planes/*/*.json")
	dana.fails(4, "", "token", "ls")
	dana.shows(latest, "backup")

	// This server was upgraded from a package, so the nightly backup must add the trigger.
	w.sh(server, "root", `cd /usr/local/lib/systemd/system; systemctl stop planed-backup.path; rm planed-backup.path; systemctl daemon-reload
systemctl start planed-backup.service`)
	dana.must("fleet", "overview", "--json")
	awaitCopy(isCurrent)

	// Another command looks for a new backup once an hour.
	w.sh(server, "root", "systemctl start planed-backup.service")
	w.sys("touch", "-d", "61 minutes ago", keysDirs[0]+"/.backup.lock")
	dana.must("fleet", "token", "ls")
	awaitCopy(isCurrent)

	config := w.dir + "/dana/.config/fleet/config.toml"
	w.sys("sh", "-c", "mkdir -p "+filepath.Dir(config)+"; echo 'no_backup_copy = true' >"+config)
	if r := rotateRoot(); !strings.Contains(r.err, "would strand your machines") {
		t.Errorf("got %s, want a warning about the copy", r)
	}
	dana.shows("old_backup_copy", "overview", "--json")
	dana.shows(latest, "backup")
	if got := dana.must("fleet", "overview"); !isCurrent() || strings.Contains(got, "backup") {
		t.Errorf("got %q, want a current copy", got)
	}

	dana.shows("backup.download", "audit")
	dana.shows("backup.opt_out", "audit")

	// Nobody asks for the copy that the restore needs.
	w.sys("rm", config)

	// The copies continue without the keys, until the user deletes their directory. fleet backup starts them again.
	w.sys("mv", keysDirs[0], w.dir+"/vault")
	dana.shows("/fleet-backups/", "backup")
	w.sys("rm", "-r", w.dir+"/dana/fleet-backups")
	dana.must("fleet", "overview")
	if r := dana.run("fleet", "backup"); !strings.Contains(r.err, "delete the directory") {
		t.Errorf("got %s, want the start of the copies", r)
	}
	w.sys("mv", w.dir+"/vault", keysDirs[0])

	dana.must("fleet", "token", "add", "monitor", "--scope", "read", "--expires", "1d", "--out", w.dir+"/monitor.token")
	dana.fails(9, "", "backup", "--token-file", w.dir+"/monitor.token")
	dana.must("fleet", "token", "rm", "monitor")
	url := "https://" + server.Addr() + ":9443"
	w.sh(server, "root", "systemctl stop planed-backup.path") // so that the backup takes longer than the command waits
	dana.shows("in the background", "rotate", "url", "--to", url)
	w.sh(server, "root", "systemctl start planed-backup.service")
	awaitCopy(func() bool {
		state := readMatching(t, latest+".json")
		return strings.Contains(state, url) && !strings.Contains(state, "partial")
	})

	w.sh(server, "root", loseServer)
	dana.shows("The server is back", w.setupLine(server, "--restore", latest, "--url", url)...)
	dana.shows("monitor", "audit")
}
