#!/bin/sh
# Prints the tests of some packages that need no second run, as alternatives for go test -skip.
#
#   contrib/test/passed.sh .cache/test.json ./planed/web ./core/ssh
#
# Such a test has passed without skipping a subtest. Its name must also be unique, because -skip applies to all packages.
set -eu
record=$1
shift
names() { git grep -hoE '^func (Test|Fuzz)[A-Za-z0-9_]+' -- "$@" | cut -d' ' -f2 | sort; }
{
  jq -rs 'map(select(.Test) | .Test |= split("/")[0]) | group_by(.Test)[] | select(all(.Action == "pass"))[0].Test' "$record"
  names '*_test.go' | uniq -u
  for package; do names ":(glob)$package/*_test.go"; done | sort -u
} | sort | uniq -c | awk '$1 == 3 { print $2 }' | paste -sd'|'
