#!/bin/sh
# Runs after dpkg or rpm has installed or upgraded fleet-plane. It restarts a running plane and starts no other.
set -e
if ! getent passwd fleet >/dev/null; then
  getent group fleet >/dev/null || groupadd --system fleet
  # postremove.sh recognizes the account by this comment.
  useradd --system --gid fleet --comment 'fleet-plane package' --home-dir /var/lib/fleet --shell /usr/sbin/nologin fleet
elif [ "$(getent passwd fleet | cut -d: -f6)" != /var/lib/fleet ]; then
  echo "WARNING: an account named fleet already exists for another purpose. It would be able to read the plane's keys.
  Before you create the plane, set another User= with systemctl edit planed, and give /var/lib/fleet to that account." >&2
fi
for dir in /var/lib/fleet /var/log/fleet; do
  [ -e $dir ] || install -d -o fleet -g "$(id -g fleet)" -m 700 $dir
done
if [ -d /run/systemd/system ]; then
  { systemctl daemon-reload && systemctl try-restart planed.service; } || echo "cannot restart the plane; see journalctl -u planed" >&2
  systemctl try-restart depotd.service || echo "cannot restart the depot; see journalctl -u depotd" >&2
fi
if [ -f /etc/systemd/system/planed.service ]; then
  echo "/etc/systemd/system/planed.service overrides the unit of this package. See /usr/share/doc/fleet-plane/docs/guides/upgrading.md"
fi
if [ ! -e /var/lib/fleet/plane.json ]; then
  echo "To create and start the plane and the depot, run as root:
  planed setup --url https://HOST"
fi
