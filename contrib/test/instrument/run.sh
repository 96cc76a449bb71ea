#!/bin/sh
# Runs make test-all with instrumented programs. Run it as: make cover, or make test-all RACE=programs
set -eu
cd "$(dirname "$0")/../../.."
reports=/dev/shm/fleet-instrumented # instrument.Dir
out=.cache/$1
rm -rf "$out"
mkdir -p "$out"
# This fails while another run is using it. It has no sticky bit, because accounts replace each other's metadata files.
mkdir -m 777 $reports
trap 'rm -rf $reports' EXIT
trap 'exit 130' INT TERM HUP
: >$reports/.reports # for instrument.VisibleDir
status=0
suites() { make --no-print-directory test-all RACE= TIMEOUT=4h "$@" || status=$?; }

case $1 in
race)
  # Instrumented compression and key exchange are so slow that programs miss their deadlines.
  export FLEET_INSTRUMENT="-race -gcflags=compress/flate=-race=false -gcflags=github.com/klauspost/...=-race=false -gcflags=crypto/internal/...=-race=false"
  # Those packages would otherwise allocate memory without telling the detector, which then reports races with its previous user.
  export GOEXPERIMENT=nosizespecializedmalloc
  export GORACE=atexit_sleep_ms=0
  suites TAGS=urfave_cli_no_docs,instrumented,netgo,osusergo
  for report in "$reports"/race.*; do
    [ -s "$report" ] || continue
    cp "$report" "$out/"
    cat "$report"
    status=1
  done
  ;;
cover)
  module=fleet.example/fleet
  export FLEET_INSTRUMENT="-covermode=atomic -coverpkg=$module/cmd/...,$module/core/...,$module/agentd/...,$module/planed/...,$module/plugins/...,$module/transports/..."
  suites TAGS=urfave_cli_no_docs,instrumented TESTFLAGS="${TESTFLAGS:-} $FLEET_INSTRUMENT -coverprofile=$out/tests.txt"
  go tool covdata textfmt -i $reports -o "$out/programs.txt"
  awk 'NR == 1 { print } FNR > 1 { hits[$1 " " $2] += ($3 > 0) } END { for (block in hits) print block, hits[block] }' \
    "$out/tests.txt" "$out/programs.txt" >"$out/all.txt"
  go tool cover -func "$out/all.txt" | tail -n 1
  echo "To browse it: go tool cover -html $out/all.txt"
  ;;
esac
exit $status
