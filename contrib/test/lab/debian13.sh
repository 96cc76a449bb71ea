#!/bin/sh
# Builds the disk of the lab's Debian 13 hosts, unless it is up to date: a minimal server with sudo-rs and no polkit.
# All clones share it. This needs root, mmdebstrap, and a Debian mirror in this machine's apt sources.
set -eu
root=${XDG_CACHE_HOME:-$HOME/.cache}/fleet-tests/debian13
packages=systemd-sysv,dbus,libpam-systemd,openssh-server,sudo,sudo-rs,procps,git,make,openssl
mkdir -p "${root%/*}"
exec 9>"$root.lock"
flock 9
version=$(cksum <"$0")
if [ -d "$root" ] && [ "$(cat "$root.version")" = "$version" ]; then exit 0; fi

# shellcheck disable=SC2016 # apt-get expands it
mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Origin: Debian' 'Label: Debian' | head -n 1)
[ -n "$mirror" ] || { echo "cannot find a Debian mirror in apt's sources; run: apt-get update" >&2; exit 1; }
echo "Building a Debian 13 system in $root (FLEET_SETUP=no prevents this)" >&2
rm -rf --one-file-system "$root" "$root.new"
apt-config dump Acquire::http Acquire::https >"$root.apt" # a proxy, if there is one
# sudo brings sudoers and the PAM configuration, and sudo-rs replaces its program, as on Ubuntu 25.10.
# shellcheck disable=SC2016 # the hook's shell expands it
mmdebstrap --quiet --variant=apt --include=$packages --aptopt="$root.apt" --dpkgopt=force-unsafe-io \
  --customize-hook='chroot "$1" sh -ec "ln -sf \$(dpkg -L sudo-rs | grep -m 1 -E /bin/sudo\(-rs\)?\$) /usr/bin/sudo; sudo -V 2>&1 | grep sudo-rs"' \
  trixie "$root.new" "deb $mirror trixie main"
# Tests bring their own packages, and a host cannot reach the mirror.
: >"$root.new/etc/apt/sources.list"
echo "$version" >"$root.version"
mv "$root.new" "$root"
