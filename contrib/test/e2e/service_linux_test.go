//go:build integration

package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
)

// hardenedPlane starts a host whose plane runs under contrib/units/planed.service, and logs in there.
// unit has further lines for the unit. files maps local files to their paths on the host.
func (w *world) hardenedPlane(unit string, files map[string]string) *lab.Host {
	files[filepath.Join(w.bin, "planed")] = "/usr/bin/planed"
	files["../../units/planed.service"] = "/etc/systemd/system/planed.service"
	h := w.host(lab.HostSpec{Name: "plane", Prepare: func(root string) error {
		for from, to := range files {
			b, err := os.ReadFile(from)
			if err == nil {
				err = os.WriteFile(root+to, b, 0o755)
			}
			if err != nil {
				return err
			}
		}
		return nil
	}})

	url := "https://" + h.Addr()
	w.sh(h, "root", fmt.Sprintf(`set -e
useradd --system --home-dir /var/lib/fleet --shell /usr/sbin/nologin fleet
install -d -o fleet -g fleet -m 700 /var/lib/fleet /etc/planed /var/backups/fleet
runuser -u fleet -- planed init --data /var/lib/fleet --url %s --owner dana
runuser -u fleet -- planed gate new /etc/planed/gatetoken
mkdir -p /etc/systemd/system/planed.service.d
cat >/etc/systemd/system/planed.service.d/override.conf <<'END'
[Service]
ExecStart=
%s
END
systemctl daemon-reload
systemctl enable --now planed || { systemctl status planed; journalctl -u planed -n 50; exit 1; }`, url, unit))

	invite := filepath.Join(w.dir, "invite")
	if err := os.WriteFile(invite, []byte(w.sh(h, "root", "cat /var/lib/fleet/owner.invite")), 0o600); err != nil {
		w.t.Fatal(err)
	}
	pin := strings.Fields(w.sh(h, "root", "runuser -u fleet -- planed status --data /var/lib/fleet | grep ^ca_pin"))[1]
	w.must("fleet", "login", url, "--ca-pin", pin, "--invite-file", invite, "--key", w.lab.KeyPath())
	return h
}

// TestPlaneWorksAsHardenedService runs the plane as docs/guides/plane.md describes it. It uses
// everything that the sandbox of the unit could break: a port below 1024, the metrics, an audit
// sink outside its data directory, the watchdog, SIGHUP and a backup.
func TestPlaneWorksAsHardenedService(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	h := w.hardenedPlane(`ExecStart=/usr/bin/planed serve --data /var/lib/fleet --metrics-listen 127.0.0.1:9464 --audit-sink /var/log/fleet/audit.log --gate-token-file /etc/planed/gatetoken
WatchdogSec=15`, map[string]string{})
	w.sh(h, "root", `set -e
systemctl reload planed
runuser -u fleet -- planed backup --data /var/lib/fleet /var/backups/fleet/plane.db
bash -c 'exec 3<>/dev/tcp/127.0.0.1/9464; printf "GET /metrics HTTP/1.0\r\n\r\n" >&3; grep "^fleet_machines 0" <&3'
grep -q person:dana /var/log/fleet/audit.log`)
	watchdog := "systemctl show -P WatchdogTimestampMonotonic planed"
	first := w.sh(h, "root", watchdog)
	w.poll("the watchdog", func() error {
		if now := w.sh(h, "root", watchdog); now == first || strings.TrimSpace(now) == "0" {
			return fmt.Errorf("the last notification was at %s", now)
		}
		return nil
	})
	if out := w.sh(h, "root", "systemctl show -P NRestarts planed; journalctl -u planed | grep -i 'not permitted\\|denied' || true"); out != "0\n" {
		t.Errorf("restarts and denials: %s", out)
	}

	// If the unit's sandbox blocks something, the error names the line that must be added to the unit.
	const writable = `ReadWritePaths="/etc/planed"`
	w.run("fleet", "rotate", "gate", "--timeout", "2s") // cannot finish, because /etc/planed is read-only
	w.poll("the remedy for the gate token", func() error {
		if out := w.sh(h, "root", "planed status --data /var/lib/fleet"); !strings.Contains(out, writable) {
			return errors.New(out)
		}
		return nil
	})

	for _, c := range []struct{ flags, breaks, line string }{
		{"--audit-sink /etc/planed/audit", "", writable},
		{"--audit-sink /var/log/other/audit", "", `LogsDirectory="other"`},
		{"", "AmbientCapabilities=", "AmbientCapabilities=CAP_NET_BIND_SERVICE"},
	} {
		w.sh(h, "root", fmt.Sprintf(`set -e
cd /etc/systemd/system/planed.service.d
cat >override.conf <<'END'
[Unit]
StartLimitIntervalSec=0
[Service]
Restart=no
StandardError=truncate:/run/planed.err
ExecStart=
ExecStart=/usr/bin/planed serve --data /var/lib/fleet --gate-token-file /etc/planed/gatetoken %s
%s
END
systemctl daemon-reload
if systemctl restart planed; then exit 1; fi
cat /run/planed.err
grep -F '%s' /run/planed.err >>override.conf
systemctl daemon-reload
systemctl restart planed`, c.flags, c.breaks, c.line))
	}
}
