//go:build integration

package e2e

import (
	"fmt"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
)

// TestSetupTurnsOnNotifications follows docs/guides/monitoring.md.
func TestSetupTurnsOnNotifications(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	smtp, hook, got := w.inbox()
	server := w.freshServer(lab.HostSpec{})

	hear := func(text string) {
		t.Helper()
		w.poll(text, func() error {
			if !strings.Contains(got.String(), text) {
				return fmt.Errorf("received %s", got.String())
			}
			return nil
		})
	}

	mail := "--mail-to ops@example.com --smtp smtp://" + smtp
	w.setup(server, 0, "sent a test message", mail+" --url https://"+server.Addr())
	hear("Subject: fleet: this is a test message")
	hear("\nMessage-ID: <")
	w.setup(server, 0, "added a destination for customer=b", "--for customer=b --mail-to b@example.com")
	hear("From: ops@example.com\nTo: b@example.com")
	w.sh(server, "dana", "cd; echo http://"+hook+"/ >webhook; echo lentils >password")
	w.setup(server, 0, "sent a test message", "--webhook-file webhook --webhook-format text")
	hear(`{"text":"fleet: this is a test message from https://` + server.Addr() + `"}`)
	w.setup(server, 0, "sent a test message", "--webhook-file webhook")
	hear(`"event":"plane.test"`)
	w.setup(server, 1, "keeps its previous settings", mail+" --smtp-password-file password") // this mail server has no TLS

	// A restore brings back the settings, the destinations, a credential, and a file that a variable names.
	w.sh(server, "root", `set -e; cd /home/dana; mkdir /etc/own; echo a >/etc/own/credential; echo b >/etc/own/netrc; echo c >/run/own
printf '%s\n' [Service] LoadCredential=a:/etc/own/credential 'Environment=B=/etc/own/netrc C=/run/own' >/etc/systemd/system/planed.service.d/own.conf
systemctl daemon-reload; planed backup --server; cp -a /var/backups/fleet-server/latest.backup .
systemctl stop planed; rm -r /etc/own /etc/fleet-notify`)
	w.setup(server, 0, "does not include /run/own", "--restore latest.backup --accept-lost-deletions")
	w.sh(server, "root", `set -e; test -s /etc/own/netrc; test $(stat -c %U:%a /etc/fleet-notify/settings) = root:600
echo '{"at": "2020-01-01T00:00:00Z"}' >/var/lib/fleet/backup.json; systemctl restart planed`)
	hear(`"kind":"old_backup"`)

	w.setup(server, 0, "off, except", "--no-notify")
	w.sh(server, "root", `set -e; runuser -u fleet -- planed status | grep -x 'destination  customer=b: b@example.com, 0 machines'
test $(stat -c %U:%a /etc/fleet-notify/destinations.json) = fleet:400`)
	w.setup(server, 0, "removed the destination", "--for customer=b --no-notify")
}
