#!/bin/sh
# Runs after fleet-plane is removed. It never deletes the data of a plane, because every machine would have to be
# installed again. The account stays as long as its data does.
set -e
if [ -d /run/systemd/system ]; then systemctl daemon-reload || true; fi
for name in planed depotd; do # the links of postinstall.sh
  if [ ! -e /usr/bin/$name ] && [ "$(readlink /usr/local/bin/$name)" = /usr/bin/$name ]; then rm /usr/local/bin/$name; fi
done
case $1 in
purge | 0)
  rmdir /var/lib/fleet /var/log/fleet 2>/dev/null || true
  if [ -e /var/lib/fleet ] || [ -e /var/log/fleet ]; then
    echo "The data of the plane and the account fleet are kept. To delete them, run as root:
  rm -rf /var/lib/fleet /var/log/fleet && userdel fleet"
  elif [ "$(getent passwd fleet | cut -d: -f5)" = 'fleet-plane package' ]; then
    userdel fleet || true
  fi
  ;;
esac
