#!/bin/sh
# Clones fleet, builds it and installs it. This script needs no other file of the source tree.
set -eu
usage() {
  echo "usage: install.sh URL[#REF]

URL is a git URL, such as https://… or file:///…. REF is a branch, tag or commit.
  PREFIX          where to install (default: /usr/local for root, otherwise ~/.local)
  PLATFORMS       the platforms of your machines, such as linux-amd64 (default: all)
  FLEET_SIGN_KEY  the SSH key that signs artifacts (default: a key in ~/.local/state/fleet)"
}
fail() { echo "install.sh: $1" >&2; exit 1; }
case $#:${1:-} in
1:-h | 1:--help) usage; exit ;;
1:[!-#]*) ;;
*) usage >&2; exit 2 ;;
esac
url=${1%%#*} ref=HEAD
case $1 in *'#'?*) ref=${1#*#} ;; esac
if [ "$(id -u)" = 0 ]; then prefix=${PREFIX:-/usr/local}; else prefix=${PREFIX:-$HOME/.local}; fi
case $prefix in /*) ;; *) prefix=$PWD/$prefix ;; esac

# The build takes minutes, so check everything else first.
for tool in git go make ssh-keygen; do
  command -v $tool >/dev/null || fail "$tool is missing; the build needs git, go, make and ssh-keygen"
done
above=${DESTDIR:-}$prefix
while [ ! -e "$above" ]; do above=$(dirname "$above"); done
if [ ! -d "$above" ] || [ ! -w "$above" ]; then fail "cannot write to $above; set PREFIX to a directory of yours"; fi

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
trap 'exit 130' INT TERM HUP
# The clone has the whole history, because the version number counts the commits.
git clone --quiet --no-checkout -- "$url" "$work" || fail "cannot clone the repository"
commit=$(git -C "$work" rev-parse --quiet --verify "refs/remotes/origin/$ref^{commit}" ||
  git -C "$work" rev-parse --quiet --verify --end-of-options "$ref^{commit}") || fail "the repository has no branch, tag or commit $ref"
git -C "$work" checkout --quiet --detach "$commit"
[ -f "$work/contrib/pack/prefix.sh" ] || fail "$ref is not a version of fleet that has make install"

# The key outlives the clone, because a machine accepts a bundle only from a key that it already trusts.
key=${FLEET_SIGN_KEY:-${XDG_STATE_HOME:-$HOME/.local/state}/fleet/artifact-sign}
case $key in *-----BEGIN* | *LS0tLS1CRUdJT* | *b3BlbnNzaC1rZXk*) fail "FLEET_SIGN_KEY needs the path of a file, but has its content" ;; esac
case $key in /*) ;; *) key=$PWD/$key ;; esac
if [ -z "${FLEET_SIGN_KEY:-}" ] && [ ! -e "$key" ]; then
  (umask 077 && mkdir -p "$(dirname "$key")")
  ssh-keygen -q -t ed25519 -N '' -C fleet-artifacts -f "$key"
  echo "Created $key, which signs the artifacts. Keep it for upgrades."
fi
if [ ! -r "$key" ] || [ ! -r "$key.pub" ]; then fail "cannot read $key or $key.pub"; fi
# make cannot handle a space in the path of the key, so it gets links.
mkdir -m 700 "$work/.keys"
ln -s "$key" "$work/.keys/artifact-sign"
ln -s "$key.pub" "$work/.keys/artifact-sign.pub"
unset FLEET_SIGN_KEY SUDO_USER # with SUDO_USER, make install does not build

echo "Building commit $commit. The first build takes a few minutes."
PREFIX=$prefix make -s -C "$work" install ${PLATFORMS:+"PLATFORMS=$PLATFORMS"}
