#!/bin/sh
# Tries fleet on this computer and prints a report to send in. It is meant for systems on
# which the project cannot test, such as macOS.
#
#   make artifacts
#   contrib/demo/try.sh ~/.ssh/id_ed25519 >report.txt
#
# The key must log in to this account at 127.0.0.1. On a Mac, turn on Remote Login first.
# The script starts a plane on loopback, installs the agent for this account, tries it and
# uninstalls it. It leaves your own settings of fleet alone. FLEET_BIN names the directory
# of the programs (default bin/), and TRY_PORT the port of the plane (default 18443).
#
# The tests on Linux cover much of what a Mac needs. Only a Mac can show these things:
#
#   - signing keys: the keychain and 1Password. On Linux: fleet finds `IdentityAgent`, and names `ssh-add` for an
#     encrypted key.
#   - the archive and the Homebrew formula: `brew install`, and the modes of its directories. On Linux: The archive has
#     programs for the Mac, and the formula has its checksum. The groups `admin` and `wheel` count as root.
#   - a `ProxyCommand` or a transport: that the kernel keeps the connection. On Linux: A socket stays open until its
#     receiver has it.
#   - plugins: how often macOS scans the one verified copy.
#   - install, update, rollback and uninstall: that the real tools behave like the stand-ins. On Linux: The scripts run
#     without `/proc`, with stand-ins for `launchctl` and the BSD tools, and with the agent for Linux.
#   - code for systems other than Linux: the files `*_darwin.go`, which are only compiled. On Linux: `make
#     test-portable` runs the files `*_other.go`, except those of `agentd/cgroup` and `plugins/sdk`.
#   - Local Network permission (macOS 15): whether macOS asks for it, and keeps it after an update. On Linux: Each
#     program has a UUID. The text for "no route to host" names the permission.
#   - protected folders, such as Documents: which folders macOS refuses, and whether the permission outlasts an update.
#     On Linux: The text for a refused file names Full Disk Access.
#   - user scope: that the agent outlasts an SSH logout, and starts at the first login after a reboot. On Linux: The
#     machine accepts work, with the warning `not_at_boot`.
#   - a desktop login while the agent runs: when launchd loads a second job. On Linux: The second job exits with code
#     0. Status and restart use the job that runs.
#   - `log/service.log`: how launchd opens the file. On Linux: The agent empties it at 1 MiB. If the agent cannot
#     start, the job empties it above 2 MiB.
#   - a wrong clock: that `systemsetup`, which the remedy names, works.
#   - watches: kqueue's events. On Linux: A watch finds new files beside a dangling symbolic link.
#   - copies: the speed and the flushes on APFS. On Linux: Names that differ only in case are reported.
#
# Only Linux signals a process when its parent dies. On a Mac, a plugin that hangs while it starts therefore outlives a
# `fleet` that is killed with SIGKILL. A `ProxyCommand` that ignores the end of its input outlives a killed transport
# in the same way.
set -u

refuse() {
  echo "try.sh: $1" >&2
  exit 2
}

if [ $# != 1 ] || [ ! -f "$1" ]; then refuse "usage: try.sh SSH-KEY-FILE >report.txt"; fi
key=$1
bin=$(cd "${FLEET_BIN:-$(dirname "$0")/../../bin}" && pwd) || refuse "cannot find the programs; run: make artifacts"
os=$(uname -s | tr '[:upper:]' '[:lower:]')
case $(uname -m) in
x86_64) arch=amd64 ;;
arm64 | aarch64) arch=arm64 ;;
*) arch=arm ;;
esac
archive=$bin/artifacts/fleet-agent-$os-$arch.tar.gz
[ -f "$archive" ] || refuse "$archive is missing; run: make artifacts"
account=$(id -un)
agent_dir=${XDG_DATA_HOME:-$HOME/.local/share}/fleet-agent
for path in "$agent_dir"/*/current "/var/lib/fleet-agent/$account"; do
  [ ! -e "$path" ] || refuse "this account already has an agent ($path); use another account"
done
fingerprint=$(ssh-keyscan -t ed25519 127.0.0.1 2>/dev/null | ssh-keygen -lf - | cut -d' ' -f2)
[ -n "$fingerprint" ] || refuse "no SSH server answers at 127.0.0.1; on a Mac, turn on Remote Login"

dir=$(mktemp -d /tmp/fleet-try-XXXXXX) || exit 2 # a short path, because it holds sockets
export HOME="$dir/home" PATH="$bin:$PATH" FLEET_NO_MUX=1
unset XDG_STATE_HOME XDG_CONFIG_HOME XDG_DATA_HOME XDG_RUNTIME_DIR FLEET_PLANE FLEET_TOKEN_FILE FLEET_ARTIFACT_DIR
mkdir -m 700 "$HOME"
address=127.0.0.1:${TRY_PORT:-18443}
plane_pid='' installed='' failed=0 summary=''

cleanup() {
  if [ -n "$installed" ]; then
    fleet uninstall trial --yes --accept-lost-work >/dev/null 2>&1 || echo "An agent may be left in $agent_dir."
  fi
  if [ -n "$plane_pid" ]; then
    kill "$plane_pid"
    wait "$plane_pid"
  fi 2>/dev/null
  rm -rf "$dir"
}
trap cleanup EXIT
trap 'exit 130' INT TERM HUP

# record NAME STATUS ends a part of the report, and returns STATUS.
record() {
  result=ok
  if [ "$2" != 0 ]; then result=FAILED failed=1; fi
  summary="$summary$(printf '%-10s %s' "$1" "$result")
"
  echo "try.sh: $1 $result" >&3
  return "$2"
}

heading() { printf '\n== %s\n' "$1"; }

describe_system() {
  heading system
  uname -srm
  fleet version
  if [ "$os" = darwin ]; then sw_vers; fi
}

start_plane() {
  heading plane
  planed init --data "$dir/plane" --url "https://$address" --owner trial --json >"$dir/init.json" || return
  planed serve --data "$dir/plane" --listen "$address" --test-floor 500ms --check-interval 1s >"$dir/plane.log" 2>&1 &
  plane_pid=$!
  pin=$(sed -n 's/.*"ca_pin": "\([^"]*\)".*/\1/p' "$dir/init.json")
  ssh-keygen -q -t ed25519 -N '' -f "$dir/key" || return
  tries=0
  until fleet login "https://$address" --ca-pin "$pin" --invite-file "$dir/plane/owner.invite" --key "$dir/key" >"$dir/login.log" 2>&1; do
    tries=$((tries + 1))
    if [ $tries = 60 ] || ! kill -0 "$plane_pid"; then
      cat "$dir/login.log" "$dir/plane.log"
      return 1
    fi
    sleep 1
  done
}

try_install() {
  heading install
  installed=yes
  fleet install "$account@127.0.0.1" -i "$key" --name trial --fingerprint "$fingerprint"
}

try_ready() {
  heading ready
  fleet wait trial --for ready --timeout 2m
}

try_exec() {
  heading exec
  [ "$(fleet exec trial -- id -un)" = "$account" ]
}

try_cp() {
  heading cp
  mkdir -p "$dir/tree/sub" && cp "$archive" "$dir/tree/sub/" &&
    fleet cp -r "$dir/tree" "trial:$dir/there" &&
    fleet cp -r "trial:$dir/there" "$dir/back" &&
    diff -r "$dir/tree" "$dir/back"
}

try_order() {
  heading order
  fleet order submit trial --id trial-1 -- touch "$dir/ordered" &&
    fleet order wait trial-1 --timeout 2m &&
    [ -e "$dir/ordered" ]
}

# The new version is the same programs under another number.
try_update() {
  heading update
  mkdir "$dir/programs" && tar -xzf "$archive" -C "$dir/programs" &&
    fleet artifact trust "$dir/key.pub" &&
    fleet artifact build "$dir/programs" --os "$os" --arch "$arch" --as 99.0.0 --sign-key "$dir/key" --out "$dir/release" &&
    FLEET_ARTIFACT_DIR=$dir/release fleet update trial &&
    fleet ls -o name,version | grep 99.0.0
}

describe_agent() {
  heading agent
  fleet show trial
  tail -n 40 "$agent_dir"/*/log/*.log
  if [ "$os" = darwin ]; then
    for domain in gui user; do
      launchctl print "$domain/$(id -u)/example.fleet.fleet-agent" | grep -E 'state =|pid =|runs =|last exit'
    done
  fi
}

try_uninstall() {
  heading uninstall
  fleet uninstall trial --yes || return
  installed=''
  for path in "$agent_dir"/*/current; do
    [ ! -e "$path" ] || return
  done
}

# Progress goes to the terminal, and everything else into the report.
exec 3>&2 2>&1
describe_system
start_plane
if record plane $?; then
  try_install
  if record install $?; then
    try_ready
    record ready $?
    try_exec
    record exec $?
    try_cp
    record cp $?
    try_order
    record order $?
    try_update
    record update $?
  fi
  describe_agent
  try_uninstall
  record uninstall $?
fi
heading summary
printf '%s' "$summary"
echo "try.sh: the report names this account and computer; read it before you send it" >&3
[ "$failed" = 0 ]
