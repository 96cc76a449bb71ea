#!/bin/bash
# Shows the main job: a plane, a machine with SSH and one without, a rollout that undoes itself
# at its canary, a shell through NAT, an update and a power cut. It prints each command before
# it runs it. All files are in one temporary directory, and the hosts are in a lab. Both are
# removed at the end, also after an error.
set -euo pipefail
cd "$(dirname "$0")/../.."
bin=$PWD/bin
arch=$(go env GOARCH)
dir=$(mktemp -d /tmp/fleet-demo-XXXXXX)
trap 'rm -rf "$dir"' EXIT
go build -o "$dir/" ./contrib/test/lab/cmd/lab ./contrib/test/lab/cmd/loopback
own_home=$HOME
export HOME=$dir/home XDG_STATE_HOME=$dir/state XDG_CONFIG_HOME=$dir/config XDG_DATA_HOME=$dir/data PATH=$bin:$PATH
unset XDG_RUNTIME_DIR SSH_AUTH_SOCK FLEET_PLANE FLEET_TOKEN_FILE
mkdir -m 700 "$HOME" "$XDG_STATE_HOME"
plane_pid='' depot_pid='' lab_up='' loop_pid='' installed=''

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
cleanup() {
  status=$?
  trap - EXIT
  if [ -n "$installed" ]; then "$bin/fleet" uninstall box --yes --accept-lost-work >/dev/null 2>&1 || echo "demo: an agent may be left in $installed" >&2; fi
  "$bin/fleet" mux stop >/dev/null 2>&1 || true
  end "$plane_pid"
  end "$depot_pid"
  if [ -n "$lab_up" ]; then "$dir/lab" down "$lab_up" >/dev/null || true; fi
  exec 9>&- # ends the loopback server
  end "$loop_pid"
  rm -rf "$dir"
  exit "$status"
}
trap cleanup EXIT
trap 'exit 130' INT TERM

wait_for() { # WHAT COMMAND…
  local what=$1 deadline=$((SECONDS + 30))
  shift
  until "$@" >/dev/null 2>&1; do
    if [ $SECONDS -ge $deadline ]; then echo "demo: $what did not happen in 30 s" >&2; exit 1; fi
    read -r -t 0.1 <> <(:) || true
  done
}

if why=$("$dir/lab" check 2>&1); then
  say "Two machines behind NAT, each with its own systemd (a few seconds)"
  "$dir/lab" up -n 2 --detach --account dana >"$dir/lab.json"
  lab_up=$(sed -n 's/^  "id": \(.*\),/\1/p' "$dir/lab.json")
  listen=$(sed -n 's/^  "plane": "\(.*\)",/\1/p' "$dir/lab.json")
  key=$(sed -n 's/^  "key": "\(.*\)",/\1/p' "$dir/lab.json")
  addr=$(sed -n 's/^ *"addr": "\(.*\)",/\1/p' "$dir/lab.json" | head -n 1)
  kiosk=$(sed -n 's/^ *"addr": "\(.*\)",/\1/p' "$dir/lab.json" | tail -n 1)
  host=dana@$addr
  hostkey=$(sed -n 's/^ *"\(ssh-ed25519 .*\)",*$/\1/p' "$dir/lab.json" | head -n 1)
else
  echo "The lab cannot run: $why"
  say "An unprivileged sshd on loopback, as this account"
  mkfifo "$dir/keep"
  "$dir/loopback" <"$dir/keep" >"$dir/loop" &
  loop_pid=$!
  exec 9>"$dir/keep"
  wait_for "the start of sshd" test -s "$dir/loop"
  read -r user port key hostkey <"$dir/loop"
  listen=127.0.0.1 host=$user@127.0.0.1:$port
fi
fp=$(ssh-keygen -lf <(printf '%s\n' "$hostkey") | cut -d' ' -f2)
listen_port=8443
while (: <>"/dev/tcp/$listen/$listen_port") 2>/dev/null; do listen_port=$((listen_port + 1)); done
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

say "Check whether an install would work. This changes nothing"
run fleet test "$host" -i "$key"

say "Install the agent over SSH. The host key is confirmed by its fingerprint"
# On loopback, the agent is installed in this account's own home directory. The function
# cleanup uninstalls it.
if [ -z "$lab_up" ]; then installed=$own_home/.local/share/fleet-agent; fi
run fleet install "$host" -i "$key" --name box --label env=demo --fingerprint "$fp"

say "The machine reports to the plane with short outbound requests"
run fleet wait box --for present --timeout 30s
run fleet ls

say "Run commands: over SSH to the agent's UNIX socket, never through the plane"
# shellcheck disable=SC2016 # the machine's shell expands it
run fleet exec box -- sh -c 'echo "hello from $(uname -n)"; id -un'
run fleet logs box -n 3

say "Stop the agent. It stays stopped until an explicit start"
run fleet stop box
run fleet wait box --for stopped --timeout 30s
run fleet ls
run fleet start box
run fleet wait box --for present --timeout 30s

join_without_ssh() {
  say "The second machine has no sshd. Its output and files travel through a depot, encrypted"
  "$dir/lab" exec --account root "$kiosk" -- systemctl disable --now --quiet ssh
  "$dir/lab" exec --account root "$kiosk" -- hostname kiosk
  printf '$ fleet depot serve --data %s --listen %s --url %s --signers %s &\n' "$dir/depot" "$listen:8444" "https://$listen:8444" "$key.pub"
  fleet depot serve --data "$dir/depot" --listen "$listen:8444" --url "https://$listen:8444" --signers "$key.pub" >"$dir/depot.out" 2>"$dir/depot.log" &
  depot_pid=$!
  wait_for "the start of the depot" grep -q 'fleet depot use' "$dir/depot.out"
  run fleet depot use "https://$listen:8444" --pin "$(sed -n 's/.* --pin //p' "$dir/depot.out")"

  say "Admit it in advance. It joins with two files, as it would at its first boot"
  run fleet artifact bundle --arch "$arch" --out "$dir/fleet-join.sh"
  run fleet admit kiosk --label env=demo --out "$dir"
  tar -C "$dir" -c fleet-join.sh kiosk.admission | "$dir/lab" exec "$kiosk" -- sh -c 'cd && tar -x'
  printf 'kiosk$ sh fleet-join.sh --admission kiosk.admission\n'
  "$dir/lab" exec "$kiosk" -- sh -c 'cd && sh fleet-join.sh --admission kiosk.admission' </dev/null
  run fleet wait kiosk --for ready --timeout 30s
}

shell_through_nat() {
  say "Open a shell on it. Both sides dial the depot, and SSH runs over the two streams"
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
    wait_for "the detach" grep -q 'to return' "$dir/terminal"
  } | script --quiet --flush --return --command 'fleet shell kiosk --name work' "$dir/terminal"

  say "Ctrl-\\ has left the shell in the middle of a question. Find the session, return, and answer"
  printf '$ fleet sessions kiosk --running\n'
  script --quiet --return --command 'fleet sessions kiosk --running' /dev/null </dev/null
  printf '$ fleet attach kiosk work\n'
  : >"$dir/terminal"
  {
    wait_for "the question" grep -q '? $' "$dir/terminal"
    echo n
    wait_for "the next prompt" grep -q '\$ $' "$dir/terminal"
    echo 'exit 0'
  } | script --quiet --flush --return --command 'fleet attach kiosk work' "$dir/terminal"
}

update_both() {
  say "Update both: one over SSH, the other with an order. The new version is the same program under another number"
  mkdir "$dir/programs"
  tar -xzf "$bin/artifacts/fleet-agent-linux-$arch.tar.gz" -C "$dir/programs"
  ssh-keygen -q -t ed25519 -N '' -f "$dir/release-key"
  fleet artifact trust "$dir/release-key.pub" >/dev/null 2>&1
  fleet artifact build "$dir/programs" --os linux --arch "$arch" --as 99.0.0 --sign-key "$dir/release-key" --out "$dir/release" >/dev/null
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
if grep -q v2 $site/version; then echo "the till does not answer"; exit 1; fi
END
  cat >back.sh <<END
cp $site/previous $site/version
echo "back at \$(cat $site/version)"
END
  run tail deploy.sh healthy.sh back.sh
  run fleet run --all --id v1 --script deploy.sh --verify healthy.sh -- v1

  say "v2 is broken. The canary takes it back by itself, and no other machine begins"
  if run fleet run --all --id v2 --canary 1 --script deploy.sh --verify healthy.sh --within 4s --undo back.sh -- v2; then
    echo "demo: the broken version has succeeded" >&2
    exit 1
  fi
  run fleet run --all -- cat "$site/version"
}

cd "$dir"
if [ -n "$lab_up" ]; then
  join_without_ssh
  roll_out_bad_version
  shell_through_nat
  update_both

  say "Cut the power. The plane cannot know what happened, so the state is unknown, not stopped"
  pid=$(sed -n 's/^ *"pid": \(.*\),/\1/p' "$dir/lab.json" | head -n 1)
  printf '$ kill -9 %s   # process 1 of the machine\n' "$pid"
  kill -9 "$pid"
  run fleet wait box --for absent --timeout 60s
  run fleet ls
  say "Delete the machine. Its credential stops working at once"
  run fleet delete box --yes
else
  roll_out_bad_version
  say "Uninstall the agent. This removes the service, the files, the machine record and the link"
  run fleet uninstall box
  installed=''
fi
run fleet ls

say "All actions are in the audit log, which is a hash chain"
run fleet audit verify
