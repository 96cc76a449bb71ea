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
# The units and copies that planed setup has made without a package would hide this version. A link replaces each copy,
# because the nightly backup and drop-ins name its path. The unit goes last, so that a repeated run finishes the work.
for name in planed depotd; do
  unit=/usr/local/lib/systemd/system/$name.service
  grep -qs '^# Written by planed setup' $unit || continue
  ln -sf /usr/bin/$name /usr/local/bin/$name
  for link in /etc/systemd/system/*.wants/"$name".service; do
    if [ -L "$link" ]; then ln -sf /usr/lib/systemd/system/$name.service "$link"; fi
  done
  rm $unit
  echo "This package replaces the copy of $name that planed setup has made."
done
if [ -d /run/systemd/system ]; then
  if [ -e /var/lib/fleet/postgres.json ] && ! /usr/bin/planed try-database --as-service; then
    systemctl daemon-reload || :
    echo "WARNING: the previous plane is still running. Fix the error above, then run: systemctl restart planed" >&2
  else
    { systemctl daemon-reload && systemctl try-restart planed.service; } || echo "cannot restart the plane; see journalctl -u planed" >&2
  fi
  systemctl try-restart depotd.service || echo "cannot restart the depot; see journalctl -u depotd" >&2
fi
if [ -f /etc/systemd/system/planed.service ]; then
  echo "/etc/systemd/system/planed.service overrides the unit of this package. See /usr/share/doc/fleet-plane/docs/guides/upgrading.md"
fi
if [ -f /usr/local/bin/planed ] && [ ! -L /usr/local/bin/planed ]; then
  echo "WARNING: /usr/local/bin/planed hides the program of this package. Remove that installation (make uninstall), and run: planed setup" >&2
fi
if [ ! -e /var/lib/fleet/plane.json ]; then
  echo "To create and start the plane and the depot, run as root:
  planed setup --url https://HOST"
fi
