#!/bin/bash
# Shows the main job, and fails if any step does. It prints each command before it runs it, and removes all that it has
# created, even after an error. Run it with make demo. It must work with the bash 3.2 and the BSD tools of macOS.
#
# As root on Linux, it uses two hosts of the lab: a shell through NAT, a rollout that undoes itself at its canary, an update
# and a power cut. Anywhere else, it installs the agent in this account, through an sshd of its own on loopback: the
# rollout, a terminal session, a sparse file, a job that survives a restart and an update, and a rollback. If sshd is not
# installed, the account joins with the file from fleet admit, and is reached through a depot like a machine behind NAT.
#
#   SCOPE=system   installs a system service on loopback; this needs sudo without a password
#   FLEET_BIN      the directory of the programs (default bin/)
#   DEMO_TOOLS     the directory of the demo's own programs (default .cache/demo/)
#   DEMO_PORT      the first port to try for the plane (default 8443)
#   DEMO_DEPOT_PORT  the first port to try for the depot (default 8444)
#   DEMO_SSHD=no   behaves as if sshd were not installed
#   DEMO_HOME      a directory that replaces the account's home; the demo then uses neither the lab nor a service manager
set -euo pipefail
cd "$(dirname "$0")/../.."
bin=${FLEET_BIN:-$PWD/bin} tools=${DEMO_TOOLS:-$PWD/.cache/demo} scope=${SCOPE:-user}
os=$(uname -s | tr '[:upper:]' '[:lower:]')
case $(uname -m) in
x86_64) arch=amd64 ;;
arm64 | aarch64) arch=arm64 ;;
*) arch=arm ;;
esac
dir=$(mktemp -d /tmp/fleet-demo-XXXXXX) # a short path, because it holds sockets
trap 'rm -rf "$dir"' EXIT
agent_dir=${DEMO_HOME:-$HOME}/.local/share/fleet-agent
account_env=(-u XDG_STATE_HOME -u XDG_CONFIG_HOME -u XDG_DATA_HOME -u XDG_RUNTIME_DIR -u FLEET_VIA_DEPOT
  "HOME=${DEMO_HOME:-$HOME}" "PATH=${DEMO_HOME:+$DEMO_HOME/bin:}$PATH")
if [ -n "${XDG_RUNTIME_DIR:-}" ]; then account_env+=("XDG_RUNTIME_DIR=$XDG_RUNTIME_DIR"); fi
export HOME=$dir/home XDG_STATE_HOME=$dir/state XDG_CONFIG_HOME=$dir/config XDG_DATA_HOME=$dir/data XDG_RUNTIME_DIR=$dir PATH=$bin:$PATH
unset SSH_AUTH_SOCK FLEET_PLANE FLEET_TOKEN_FILE FLEET_ARTIFACT_DIR FLEET_NO_MUX FLEET_NO_INPUT
mkdir -m 700 "$HOME" "$XDG_STATE_HOME"
plane_pid='' depot_pid='' lab_up='' loop_pid='' installed='' restore_linger='' no_sshd=''

say() { printf '\n# %s\n' "$*"; }
run() { # prints a command so that it can be pasted into a shell, and runs it
  local word line='$'
  for word; do
    case $word in
    '' | *[!A-Za-z0-9_./:@%+=,-]*) word=\'${word//\'/\'\\\'\'}\' ;;
    esac
    line+=" $word"
  done
  printf '%s\n' "$line"
  "$@"
}
end() { # PID
  [ -n "$1" ] || return 0
  kill "$1" 2>/dev/null || return 0
  wait "$1" 2>/dev/null || true
}
as_account() { env "${account_env[@]}" "$@"; } # undoes the demo's own environment
remove_agent() {
  local agentd
  if [ -z "$no_sshd" ]; then
    "$bin/fleet" uninstall box --yes --accept-lost-work
    return
  fi
  for agentd in "$installed"/current/agentd "$installed"/*/current/agentd; do
    if [ -e "$agentd" ]; then as_account "$agentd" uninstall --data "${agentd%/current/agentd}" --accept-lost-work || return; fi
  done
}
describe_failure() {
  say "The demo failed. Include this in a bug report; it names your account and computer"
  uname -srm
  if [ "$os" = darwin ]; then
    sw_vers
    for job in "gui/$UID/example.fleet.fleet-agent" "user/$UID/example.fleet.fleet-agent" "system/example.fleet.fleet-agent.$user"; do
      launchctl print "$job" 2>/dev/null | grep -E 'state =|pid =|runs =|last exit'
    done
  fi
  fleet show box
  find "$installed" -path '*/log/*.log' -exec tail -n 20 {} +
}
cleanup() {
  status=$?
  trap - EXIT
  if [ $status != 0 ] && [ -n "$installed" ]; then describe_failure >&2 || true; fi
  if [ -n "$installed" ]; then remove_agent >/dev/null 2>&1 || echo "demo: an agent may be left in $installed" >&2; fi
  "$bin/fleet" mux stop >/dev/null 2>&1 || true
  if [ -n "$restore_linger" ] && [ -e "$restore_linger" ]; then
    loginctl --no-ask-password disable-linger 2>/dev/null || echo "demo: lingering is still enabled; to undo that: sudo loginctl disable-linger $user" >&2
  fi
  end "$plane_pid"
  end "$depot_pid"
  if [ -n "$lab_up" ]; then "$tools/lab" down "$lab_up" >/dev/null || true; fi
  exec 9>&- # ends the loopback server
  end "$loop_pid"
  rm -rf "$dir"
  exit "$status"
}
trap cleanup EXIT
trap 'exit 130' INT TERM

wait_for() { # WHAT COMMAND…
  local what=$1 deadline=$((SECONDS + 120))
  shift
  until "$@" >/dev/null 2>&1; do
    if [ $SECONDS -ge $deadline ]; then echo "demo: $what did not happen in 120 s" >&2; exit 1; fi
    sleep 0.1
  done
}

free_port() { # FIRST
  local port=$1
  while (: <>"/dev/tcp/$listen/$port") 2>/dev/null; do port=$((port + 1)); done
  echo "$port"
}

has_no_agent() {
  local current
  for current in "$agent_dir"/current "$agent_dir"/*/current; do
    if [ -e "$current" ]; then return 1; fi
  done
}

has_sshd() { # looks where the loopback program does
  local place
  if [ "${DEMO_SSHD:-}" = no ]; then return 1; fi
  for place in /usr/sbin /usr/local/sbin /sbin /usr/bin; do
    if [ -e "$place/sshd" ]; then return 0; fi
  done
  return 1
}

why='it needs Linux'
install_flags=(--scope "$scope")
if [ -n "${DEMO_HOME:-}" ]; then why='DEMO_HOME is set' install_flags+=(--service-manager plain); fi
if [ "$os" = linux ] && [ -z "${DEMO_HOME:-}" ] && why=$("$tools/lab" check 2>&1); then
  say "Two machines behind NAT, each with its own systemd (a few seconds)"
  "$tools/lab" up -n 2 --detach --account dana >"$dir/lab.json"
  lab_up=$(sed -n 's/^  "id": \(.*\),/\1/p' "$dir/lab.json")
  listen=$(sed -n 's/^  "plane": "\(.*\)",/\1/p' "$dir/lab.json")
  key=$(sed -n 's/^  "key": "\(.*\)",/\1/p' "$dir/lab.json")
  addr=$(sed -n 's/^ *"addr": "\(.*\)",/\1/p' "$dir/lab.json" | head -n 1)
  kiosk=$(sed -n 's/^ *"addr": "\(.*\)",/\1/p' "$dir/lab.json" | tail -n 1)
  host=dana@$addr
  hostkey=$(sed -n 's/^ *"\(ssh-ed25519 .*\)",*$/\1/p' "$dir/lab.json" | head -n 1)
else
  echo "The lab cannot run: $why"
  user=$(id -un) listen=127.0.0.1
  if ! has_sshd; then
    no_sshd=yes
    if [ "$scope" = system ]; then echo "demo: SCOPE=system needs sshd" >&2; exit 1; fi
    if [ "$UID" = 0 ] && [ -z "${DEMO_HOME:-}" ]; then scope=system; fi # as agentd enroll decides
  fi
  if [ "$scope" = system ]; then agent_dir=/var/lib/fleet-agent/$user; fi
  if ! has_no_agent; then echo "demo: this account already has an agent in $agent_dir; use another account" >&2; exit 1; fi
  if [ -n "$no_sshd" ]; then
    key=$dir/key
    ssh-keygen -q -t ed25519 -N '' -C dana -f "$key"
  else
    say "An unprivileged sshd on loopback, as this account"
    mkfifo "$dir/keep"
    "$tools/loopback" ${DEMO_HOME:+"$DEMO_HOME"} <"$dir/keep" >"$dir/loop" &
    loop_pid=$!
    exec 9>"$dir/keep"
    wait_for "the start of sshd" test -s "$dir/loop"
    read -r user port key hostkey <"$dir/loop"
    host=$user@127.0.0.1:$port
  fi
  # The install may enable lingering, and an uninstall leaves it on.
  if [ -z "${DEMO_HOME:-}" ] && [ ! -e "/var/lib/systemd/linger/$user" ]; then restore_linger=/var/lib/systemd/linger/$user; fi
fi
listen_port=$(free_port "${DEMO_PORT:-8443}")
url=https://$listen:$listen_port

say "Create a plane: a data directory with its own CA and an invitation for the owner"
run planed init --data "$dir/plane" --url "$url" --owner dana --json | tee "$dir/init.json"
pin=$(sed -n 's/.*"ca_pin": "\(.*\)",*/\1/p' "$dir/init.json")
# Checks are sent every second here, instead of every 30 seconds.
printf '$ planed serve --data %s --listen %s &\n' "$dir/plane" "$listen:$listen_port"
planed serve --data "$dir/plane" --listen "$listen:$listen_port" --test-floor 500ms --check-interval 1s 2>"$dir/plane.log" &
plane_pid=$!
wait_for "the start of planed" bash -c ": <>/dev/tcp/$listen/$listen_port"

say "Log in with an SSH key"
run fleet login "$url" --ca-pin "$pin" --invite-file "$dir/plane/owner.invite" --key "$key"

install_over_ssh() {
  local fp
  fp=$(ssh-keygen -lf <(printf '%s\n' "$hostkey") | cut -d' ' -f2)
  say "Check whether an install would work. This changes nothing"
  run fleet test "$host" -i "$key"

  say "Install the agent over SSH. The host key is confirmed by its fingerprint"
  # On loopback, the agent is installed in this account's own home directory. The function
  # cleanup uninstalls it.
  if [ -z "$lab_up" ]; then installed=$agent_dir; fi
  run fleet install "$host" -i "$key" --name box --label env=demo --fingerprint "$fp" --yes "${install_flags[@]}"

  say "The machine reports to the plane with short outbound requests"
  run fleet wait box --for present --timeout 2m
  run fleet ls

  say "Run commands: over one shared SSH connection to the agent's UNIX socket, never through the plane"
  run fleet mux start
  # shellcheck disable=SC2016 # the machine's shell expands it
  run fleet exec box -- sh -c 'echo "hello from $(uname -n)"; id -un'
  run fleet logs box -n 3

  say "Stop the agent. It stays stopped until an explicit start"
  run fleet stop box
  run fleet wait box --for stopped --timeout 2m
  run fleet ls
  run fleet start box
  run fleet wait box --for present --timeout 2m
}

start_depot() {
  local address
  address=$listen:$(free_port "${DEMO_DEPOT_PORT:-8444}")
  printf '$ fleet depot serve --data %s --listen %s --url %s --signers %s &\n' "$dir/depot" "$address" "https://$address" "$key.pub"
  fleet depot serve --data "$dir/depot" --listen "$address" --url "https://$address" --signers "$key.pub" >"$dir/depot.out" 2>"$dir/depot.log" &
  depot_pid=$!
  wait_for "the start of the depot" grep -q 'fleet depot use' "$dir/depot.out"
  run fleet depot use "https://$address" --pin "$(sed -n 's/.* --pin //p' "$dir/depot.out")"
}

join_kiosk() {
  say "The second machine has no sshd. Its output and files travel through a depot, encrypted"
  "$tools/lab" exec --account root "$kiosk" -- systemctl disable --now --quiet ssh
  "$tools/lab" exec --account root "$kiosk" -- hostname kiosk
  start_depot

  say "Add it with one command on each side"
  run fleet admit kiosk --label env=demo
  tar -c join-kiosk.sh | "$tools/lab" exec "$kiosk" -- sh -c 'cd && tar -x'
  printf 'kiosk$ sh join-kiosk.sh\n'
  "$tools/lab" exec "$kiosk" -- sh -c 'cd && sh join-kiosk.sh' </dev/null
  run fleet wait kiosk --for ready --timeout 2m
}

join_account() {
  say "There is no sshd, so this account joins like a machine behind NAT. Output and files travel through a depot, encrypted"
  start_depot

  say "Add it with one command on each side"
  run fleet admit box --label env=demo --os "$os"
  local join=(sh join-box.sh)
  if [ -n "${DEMO_HOME:-}" ]; then join+=(--service-manager plain --data "$agent_dir/demo"); fi
  installed=$agent_dir
  printf '$ %s\n' "${join[*]}"
  as_account "${join[@]}" </dev/null
  run fleet wait box --for ready --timeout 2m
  run fleet ls

  say "Run a command. The depot relays the connection. At a terminal that is automatic, but a script must ask for it"
  run export FLEET_VIA_DEPOT=1
  # shellcheck disable=SC2016 # the machine's shell expands it
  run fleet exec box -- sh -c 'echo "hello from $(uname -n)"; id -un'
}

# In a pipe, the escape sequences and blank lines that redraw a screen are only noise.
show_screen() {
  if [ -t 1 ]; then cat; return; fi
  LC_ALL=C sed -E $'s,\033(\\[[0-?]*[ -/]*[@-~]|\\][^\a]*\a|[ -/]*[0-~]),,g; s/\r+$//; s/.*\r//; /^ *$/d'
}
on_terminal() { "$tools/terminal" "$@" | tee "$dir/terminal" | show_screen; }

leave_and_return() {
  say "Start a program on a terminal, leave it with Ctrl-\\ in the middle of a question, and return to answer"
  # shellcheck disable=SC2016 # the machine's shell expands it
  local question='printf "Continue? "; read -r answer; echo "you said $answer"'
  printf "$ fleet exec box -t --name work -- sh -c '%s'\n" "$question"
  : >"$dir/terminal"
  {
    wait_for "the question" grep -q 'Continue? ' "$dir/terminal"
    printf '\034'
  } | on_terminal fleet exec box -t --name work -- sh -c "$question" || grep -q 'to reattach' "$dir/terminal"
  printf '$ fleet attach box work\n'
  : >"$dir/terminal"
  {
    wait_for "the question" grep -q 'Continue? ' "$dir/terminal"
    echo yes
  } | on_terminal fleet attach box work
  grep -q 'you said yes' "$dir/terminal"
}

copy_sparse_file() {
  say "Copy a sparse file there and back, right after writing it"
  echo middle | dd of=disk.img bs=1048576 seek=32 2>/dev/null
  echo end | dd of=disk.img bs=1048576 seek=64 2>/dev/null
  run fleet cp disk.img "box:$dir/there.img"
  run fleet cp "box:$dir/there.img" back.img
  run cmp disk.img back.img
  run du -k disk.img back.img
}

update_beside_job() {
  say "A job survives a restart of the agent"
  run fleet exec box --detach --name job -- sh -c "until [ -e $dir/finish ] || [ ! -d $dir ]; do sleep 1; done; echo survived >$dir/job"
  if [ -x /usr/bin/caffeinate ]; then wait_for "the job's caffeinate" pgrep -f 'caffeinate -i -w'; fi
  run fleet restart box

  say "It also survives an update, which waits for it. The new version is the same program under another number"
  build_next_version
  { sleep 2; touch finish; } &
  FLEET_ARTIFACT_DIR=$dir/release run fleet update box --wait --yes
  run grep survived job
  run fleet ls -o name,version
  fleet ls -o version | grep 99.0.0 >/dev/null

  say "Return to the previous version"
  run fleet rollback box
  wait_for "the rollback" sh -c 'fleet ls -o version | grep -v -e VERSION -e 99.0.0'
  run fleet ls -o name,version
}

shell_through_nat() {
  say "Two machines behind NAT. Both check in with the plane over outbound HTTPS"
  run fleet ls

  say "Open a shell on the kiosk, which has no sshd and no open port. The depot relays the connection"
  printf '$ fleet shell kiosk --name work\n'
  : >"$dir/terminal"
  { # types each line at its prompt
    wait_for "the shell's prompt" grep -q '\$ $' "$dir/terminal"
    echo 'systemctl is-active ssh'
    wait_for "the shell's answer" grep -q inactive "$dir/terminal"
    wait_for "the next prompt" grep -q '\$ $' "$dir/terminal"
    echo 'touch data; rm -i data'
    wait_for "the question" grep -q '? $' "$dir/terminal"
    printf '\034'
    wait_for "the detach" grep -q 'to reattach' "$dir/terminal"
  } | on_terminal fleet shell kiosk --name work

  say "Ctrl-\\ detached in the middle of a question. Find the session, reattach, and answer"
  printf '$ fleet sessions kiosk --running\n'
  on_terminal fleet sessions kiosk --running </dev/null
  printf '$ fleet attach kiosk work\n'
  : >"$dir/terminal"
  {
    wait_for "the question" grep -qF "data'? " "$dir/terminal" # attach redraws the screen, so more follows on the line
    echo n
    wait_for "the next prompt" grep -q '\$ $' "$dir/terminal"
    echo 'exit 0'
  } | on_terminal fleet attach kiosk work
}

build_next_version() {
  mkdir "$dir/programs"
  tar -xzf "$bin/artifacts/fleet-agent-$os-$arch.tar.gz" -C "$dir/programs"
  ssh-keygen -q -t ed25519 -N '' -f "$dir/release-key"
  fleet artifact trust "$dir/release-key.pub" >/dev/null 2>&1
  fleet artifact build "$dir/programs" --os "$os" --arch "$arch" --as 99.0.0 --sign-key "$dir/release-key" --out "$dir/release" >/dev/null
}

update_all() {
  say "Update the agents: over SSH where possible, and otherwise with an order. The new version is the same program under another number"
  build_next_version
  FLEET_ARTIFACT_DIR=$dir/release run fleet update --all --or-order
  run fleet ls -o name,version,fact.distribution,fact.kernel
}

roll_out_bad_version() {
  say "Three scripts describe a change: the change itself, a test, and the rollback"
  local site=site
  if [ -z "$lab_up" ]; then site=$dir/site; fi # not in this account's own home directory
  cat >deploy.sh <<END
mkdir -p $site && cd $site && touch version
cp version previous
echo "\$1" >version
echo "installed \$1"
END
  cat >healthy.sh <<END
if grep -q v2 $site/version; then echo "health check failed"; exit 1; fi
END
  cat >back.sh <<END
cp $site/previous $site/version
echo "back at \$(cat $site/version)"
END
  run tail deploy.sh healthy.sh back.sh
  run fleet run --all --id v1 --script deploy.sh --verify healthy.sh -- v1

  say "v2 is broken. The canary rolls it back, and no other machine starts the rollout"
  if run fleet run --all --id v2 --canary 1 --script deploy.sh --verify healthy.sh --within 4s --undo back.sh -- v2; then
    echo "demo: the broken version has succeeded" >&2
    exit 1
  fi
  run fleet run --all -- cat "$site/version"
}

cd "$dir"
if [ -n "$lab_up" ]; then
  install_over_ssh
  join_kiosk
  shell_through_nat
  roll_out_bad_version
  update_all

  say "Cut the power. The plane cannot know what happened, so the state is unknown, not stopped"
  pid=$(sed -n 's/^ *"pid": \(.*\),/\1/p' "$dir/lab.json" | head -n 1)
  printf '$ kill -9 %s   # process 1 of the machine\n' "$pid"
  kill -9 "$pid"
  run fleet wait box --for absent --timeout 60s
  run fleet ls
  say "Delete the machine. Its credential stops working at once"
  run fleet delete box --yes
elif [ -n "$no_sshd" ]; then
  join_account
  roll_out_bad_version
  leave_and_return
  copy_sparse_file
  unset FLEET_VIA_DEPOT
  update_all
  say "Uninstall the agent with an order. This removes the service, the files and the machine record"
  run fleet uninstall box --or-order --yes
  wait_for "the uninstall" has_no_agent
  installed=''
else
  install_over_ssh
  roll_out_bad_version
  leave_and_return
  copy_sparse_file
  update_beside_job
  say "Uninstall the agent. This removes the service, the files, the machine record and the link"
  run fleet uninstall box --yes
  installed=''
fi
run fleet ls

say "All actions are in the audit log, which is a hash chain"
run fleet audit verify
