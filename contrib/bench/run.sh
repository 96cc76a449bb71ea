#!/bin/bash
# Runs all benchmarks: sizes, start-up, the idle agent, installs compared with scp, and
# checks compared with a no-op handler. The figures are medians, and are wrong if this
# machine is busy with other work. The installs need a lab host, and therefore root.
# With the argument "completion", the script ends after the figures for the Tab key.
set -euo pipefail
cd "$(dirname "$0")/../.."
make -s artifacts
GOPATH=$(go env GOPATH) GOCACHE=$(go env GOCACHE)
export GOPATH GOCACHE
bin=$PWD/bin
dir=$(mktemp -d /tmp/fleet-bench-XXXXXX)
plane_pid='' lab_up=''
cleanup() {
  if [ -n "$plane_pid" ]; then kill "$plane_pid" 2>/dev/null || true; fi
  if [ -n "$lab_up" ]; then "$dir/lab" down "$lab_up" >/dev/null || true; fi
  rm -rf "$dir"
}
trap cleanup EXIT

median() { # RUNS COMMAND…: prints the median in milliseconds
  local n=$1 i
  shift
  for ((i = 0; i < n; i++)); do
    local begin=$EPOCHREALTIME
    "$@" >/dev/null 2>&1 || { echo "failed: $*" >&2; exit 1; }
    local end=$EPOCHREALTIME
    echo $(((${end/./} - ${begin/./}) / 10))
  done | sort -n | awk '{v[NR]=$1} END{printf "%.2f\n", v[int((NR+1)/2)]/100}'
}

echo "== sizes (bytes)"
stat -c '%s %n' .cache/cross/linux-amd64/agentd .cache/cross/linux-amd64/agentd-shim .cache/cross/linux-amd64/fleet-plugins "$bin"/artifacts/*.tar.gz

echo "== start-up (ms, median of 50)"
mkdir "$dir/empty"
printf 'package main\n\nfunc main() {}\n' >"$dir/empty/main.go"
go build -o "$dir/nothing" "$dir/empty/main.go"
echo "a program that does nothing: $(median 50 "$dir/nothing")"
echo "fleet version:               $(median 50 "$bin/fleet" version)"

go build -o "$dir/lab" ./contrib/test/lab/cmd/lab
if why=$("$dir/lab" check 2>&1); then
  "$dir/lab" up --detach --account dana >"$dir/lab.json"
  lab_up=$(sed -n 's/^  "id": \(.*\),/\1/p' "$dir/lab.json")
  listen=$(sed -n 's/^  "plane": "\(.*\)",/\1/p' "$dir/lab.json")
  key=$(sed -n 's/^  "key": "\(.*\)",/\1/p' "$dir/lab.json")
  addr=$(sed -n 's/^ *"addr": "\(.*\)",/\1/p' "$dir/lab.json" | head -n 1)
  hostkey=$(sed -n 's/^ *"\(ssh-ed25519 .*\)",*$/\1/p' "$dir/lab.json" | head -n 1)
  fp=$(ssh-keygen -lf <(printf '%s\n' "$hostkey") | cut -d' ' -f2)
  home=$HOME
  export HOME=$dir/home
  mkdir -m 700 "$HOME"
  "$bin/planed" init --data "$dir/plane" --url "https://$listen:8443" --owner dana --json >"$dir/init.json"
  pin=$(sed -n 's/.*"ca_pin": "\(.*\)",*/\1/p' "$dir/init.json")
  "$bin/planed" serve --data "$dir/plane" --listen "$listen:8443" --test-floor 500ms --check-interval 1s 2>"$dir/plane.log" &
  plane_pid=$!
  until (: <>"/dev/tcp/$listen/8443") 2>/dev/null; do :; done
  "$bin/fleet" login "https://$listen:8443" --ca-pin "$pin" --invite-file "$dir/plane/owner.invite" --key "$key" >/dev/null
  ssh=(-i "$key" -o StrictHostKeyChecking=no -o "UserKnownHostsFile=$dir/known")
  copy() { scp "${ssh[@]}" "$bin/artifacts/fleet-agent-linux-amd64.tar.gz" "dana@$addr:x.tar.gz" && ssh "${ssh[@]}" "dana@$addr" true; }
  fresh() { "$bin/fleet" install "dana@$addr" -i "$key" --name box --fingerprint "$fp"; }
  gone() { "$bin/fleet" uninstall box >/dev/null 2>&1; }
  echo "== install (ms, median of 5)"
  echo "scp of the artifact and ssh true: $(median 5 copy)"
  for _ in 1 2 3 4 5; do
    median 1 fresh
    gone
  done | sort -n | sed -n '3s/^/install on a new account:         /p'
  fresh >/dev/null 2>&1
  echo "install that uploads nothing:     $(median 5 fresh)"
  echo "fleet ls with one machine:        $(median 20 "$bin/fleet" ls)"
  echo "fleet exec box -- true, alone:    $(median 10 "$bin/fleet" --no-mux exec box -- true)"
  echo "ssh host true:                    $(median 10 ssh "${ssh[@]}" "dana@$addr" true)"
  echo "== completion (ms, median of 50)"
  "$bin/fleet" mux start >/dev/null 2>&1
  "$bin/fleet" label box env=prod >/dev/null
  "$bin/fleet" workspace create box web >/dev/null
  for line in '' 'show b' 'ls -l env=' 'attach box ' 'exec box -w ' 'cp box:/etc/'; do
    tab=("$bin/fleet" __complete bash "fleet $line" '')
    [ "$("${tab[@]}" | wc -l)" -gt 1 ] || { echo "no candidates for: fleet $line" >&2; exit 1; }
    printf '%-34s%s\n' "fleet $line<Tab>" "$(median 50 "${tab[@]}")"
  done
  "$bin/fleet" mux stop >/dev/null 2>&1
  if [ "${1:-}" = completion ]; then exit; fi
  echo "== commands, copies, watches and sessions (ms, medians)"
  go run ./contrib/bench/reach "$bin"
  echo "== the depot, ciphers and scrollback with the latest release"
  latest=$(sed -n 's/.*{Commit: "\(.\{12\}\).*/\1/p' contrib/test/released/released.go | tail -n 1)
  HOME=$home go test -tags integration ./contrib/test/released -run "CommandsAndFlags/${latest:0:7}" >/dev/null # builds it
  for part in depot cipher scrollback; do
    go run ./contrib/bench/reach -rows mid ".cache/released/$latest/bin" $part
  done
  echo "== upload of 16 MiB, compared with scp"
  HOME=$home go test -run '^$' -bench Upload -benchtime 5x ./core/ssh
else
  echo "== install: skipped, the lab cannot run: $why"
fi

echo "== the idle agent"
contrib/bench/agentd/run
echo "== checks of 100,000 machines, compared with a no-op handler"
go run ./contrib/bench/planebench
echo "== the same with 100,000 waiting orders"
go run ./contrib/bench/planebench -orders
echo "== lists of 20,000 machines"
go run ./contrib/bench/lists -bin "$bin"
echo "== the start of an order at the default interval"
go test -tags integration ./contrib/test/moving -run '^$' -bench OrderStart -benchtime 5x -timeout 20m
echo "== the bytes of patches, compared with rsync"
go test -tags integration ./contrib/test/moving -run '^$' -bench PatchBytes -benchtime 1x
echo "== the start of a further order"
go test -tags integration ./contrib/test/moving -run '^$' -bench FurtherOrder -benchtime 1x -timeout 20m
echo "== a batch for 5,000 machines"
go test -tags integration ./contrib/bench/swarm -run '^$' -bench SubmitBatch -benchtime 3x -timeout 20m
echo "== paced batches at the default interval"
go test -tags integration ./contrib/bench/swarm -run '^$' -bench PacedBatch -benchtime 3x -timeout 30m
echo "== a team after a month and a year, 100 ms away"
go test -tags integration ./core/cli/clitest -v -run '^$' -bench BenchmarkAge -benchtime 1x -timeout 20m
echo "== the idle agent and its probes at the default intervals, compared with the released one"
go test -tags integration ./contrib/test/moving -run '^$' -bench IdleAgent -benchtime 2x -timeout 30m

echo "== rotation of 10,000 machines"
go run ./contrib/bench/rotatebench
