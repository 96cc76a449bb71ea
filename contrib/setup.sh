#!/bin/sh
# Installs the missing Debian packages that a target of the Makefile needs, and prints
# their names first. The services in these packages are not started, neither now nor at
# the next boot.
#
#   contrib/setup.sh demo|test|check [--list]
#
# Without root, it prints the apt-get command and fails. With FLEET_SETUP=no, or on a
# system without apt-get, it installs no package. A program that needs a missing package then
# reports the problem itself.
set -eu

# The packages are listed here and nowhere else.
keys='openssh-client'                       # signs artifacts
sshd='openssh-server'
host='systemd systemd-container dbus-user-session libpam-systemd iproute2 nftables e2fsprogs' # contrib/test/lab, as root
accounts='fish tcsh zsh mksh busybox-static dropbear-bin tinysshd cron sudo rsync strace qemu-user-static bindfs sshfs acl polkitd' # difficult hosts, as root
judges='curl jq python3 libplist-utils prometheus chromium ansible-core tmux vim logrotate sqlite3 socat xauth python3-paramiko' # plistutil, promtool, a browser and ansible-inventory; tmux and vim compare screens
packaging='rpm man-db bash-completion lintian rpmlint libarchive-tools' # the tests of packages and manual pages
database='postgresql libfaketime'           # contrib/test/pgtest, and a database with a wrong clock
neighbours='nginx libnginx-mod-stream caddy haproxy pgbouncer monitoring-plugins-basic' # what stands in front of a plane and of its database, and health checks
linters='shellcheck gcc libc6-dev'          # the race detector and PKCS #11 need a C compiler

root=no
if [ "$(id -u)" = 0 ]; then root=yes; fi
packages="$keys $sshd"
case ${1:-} in
demo) if [ $root = yes ]; then packages="$packages $host"; else packages=$keys; fi ;;
test) packages="$packages $judges $packaging $database $neighbours"; if [ $root = yes ]; then packages="$packages $host $accounts mmdebstrap"; fi ;;
check) packages="$packages $judges $packaging $database $neighbours $linters"; if [ $root = yes ]; then packages="$packages $host $accounts mmdebstrap"; fi ;;
*) echo "usage: contrib/setup.sh demo|test|check [--list]" >&2; exit 2 ;;
esac
if [ "${2:-}" = --list ]; then echo "$packages"; exit; fi
if [ "${FLEET_SETUP:-}" = no ]; then exit 0; fi

# Debian has no S3 server and no actionlint. Without them, the checks that need them are skipped and named.
install_conda() { # PACKAGE DIRECTORY PROGRAM
  dir=$(cd "${0%/*}/.." && pwd)/.cache/$2
  if [ -x "$dir/bin/$3" ]; then return; fi
  echo "Installing $1 from conda-forge in .cache/$2 (FLEET_SETUP=no prevents this)" >&2
  micromamba create -y -q -p "$dir" -c conda-forge "$1" >/dev/null </dev/null || echo "cannot install $1; its tests are skipped" >&2
}
if [ $root = yes ] && { [ "$1" = test ] || [ "$1" = check ]; } && command -v micromamba >/dev/null; then
  command -v weed >/dev/null || install_conda seaweedfs seaweedfs weed
  install_conda minio-server minio minio
  install_conda garage garage garage
fi
if [ "$1" = check ] && command -v micromamba >/dev/null; then install_conda actionlint actionlint actionlint; fi
if ! command -v apt-get >/dev/null; then exit 0; fi

# These service managers are only unpacked, because their packages would change how this computer boots. Only hosts of the lab run them.
unpack() { # NAME PACKAGE...
  name=$1 dir=${0%/*}/../.cache/$1
  shift
  if [ -d "$dir" ]; then return; fi
  echo "Unpacking $name in .cache/$name (FLEET_SETUP=no prevents this)" >&2
  rm -rf "$dir.new"
  mkdir -p "$dir.new"
  (
    cd "$dir.new" || exit
    download() { apt-get -qq download "$@" 2>/dev/null; }
    download "$@" || { apt-get -qq update && download "$@"; } || exit
    for deb in ./*.deb; do dpkg-deb -x "$deb" root || exit; done
    mv root "../$name"
  ) </dev/null || echo "cannot unpack $name; its tests are skipped" >&2
  rm -rf "$dir.new"
}
if [ $root = yes ] && { [ "$1" = test ] || [ "$1" = check ]; }; then
  unpack openrc openrc librc1 libeinfo1
  unpack runit runit
fi

missing=''
for p in $packages; do
  case $(dpkg-query -W -f '${db:Status-Status}' "$p" 2>/dev/null || true) in
  installed) ;;
  *) missing="$missing $p" ;;
  esac
done
build_debian13() {
  if [ $root = no ] || [ "$1" = demo ]; then return; fi
  "${0%/*}/test/lab/debian13.sh" </dev/null || echo "cannot build the Debian 13 system; the tests use this machine's instead" >&2
}
if [ -z "$missing" ]; then
  build_debian13 "$1"
  exit 0
fi
line="apt-get install --no-install-recommends$missing"
if [ $root = no ]; then
  echo "These Debian packages are missing. Install them as root:
  $line
or set FLEET_SETUP=no to go on without them." >&2
  exit 1
fi
echo "Installing the missing Debian packages (FLEET_SETUP=no prevents this):
  $line" >&2

# While policy-rc.d exits with 101, invoke-rc.d and deb-systemd-invoke start no service.
policy=/usr/sbin/policy-rc.d
log=$(mktemp)
restore() {
  rm -f "$policy" "$log"
  if [ -e "$policy.fleet-saved" ]; then mv "$policy.fleet-saved" "$policy"; fi
}
trap restore EXIT
trap 'exit 130' INT TERM HUP
if [ -e "$policy" ]; then mv "$policy" "$policy.fleet-saved"; fi
printf '#!/bin/sh\nexit 101\n' >"$policy"
chmod 755 "$policy"
export DEBIAN_FRONTEND=noninteractive
# shellcheck disable=SC2086 # one word per package
if ! { apt-get update && apt-get install -y --no-install-recommends $missing; } >"$log" 2>&1 </dev/null; then
  tail -n 20 "$log" >&2
  echo "cannot install the packages. This command failed: $line" >&2
  exit 1
fi

# Disable the services, so that they do not start at the next boot either.
case " $missing " in *" postgresql "*) missing="$missing postgresql-common" ;; esac # has the unit
case " $missing " in *" nginx "*) missing="$missing nginx-common" ;; esac
for p in $missing; do
  for unit in $(dpkg -L "$p" | sed -n 's#.*/systemd/system/\([^/@]*\.\(service\|socket\|timer\)\)$#\1#p' | sort -u); do
    if [ "$(systemctl is-enabled "$unit" 2>/dev/null)" = enabled ]; then
      systemctl disable "$unit" >/dev/null 2>&1 || echo "cannot disable $unit; it starts at the next boot" >&2
    fi
  done
done
build_debian13 "$1"
