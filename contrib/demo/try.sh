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
