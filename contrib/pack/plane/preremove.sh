#!/bin/sh
# Stops the plane and the depot before their package is removed.
# dpkg then passes "remove", and rpm 0. An upgrade passes other values.
set -e
case $1 in
remove | 0)
  if [ -d /run/systemd/system ]; then systemctl stop planed.service depotd.service; fi
  systemctl --quiet disable planed.service depotd.service 2>/dev/null || true
  systemctl --quiet disable --now planed-backup.timer 2>/dev/null || true # only planed setup creates it
  ;;
esac
