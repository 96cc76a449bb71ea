#!/bin/sh
# Lists the slowest packages and tests in the records that the Makefile's test targets leave in .cache.
#
#   contrib/test/slowest.sh .cache/test-all.json
#
# The times are wall times, and tests run in parallel.
set -eu
for record; do
  jq -rs --arg record "$record" '
    def slowest(n): sort_by(-.Elapsed)[:n][] | "\(.Elapsed | round)\t\(.Package | sub("^[^/]*/fleet/"; "")) \(.Test // "")";
    map(select(.Elapsed and (.Test // "" | contains("/") | not)))
    | "Slowest packages in \($record), in seconds:", (map(select(.Test | not)) | slowest(12)),
      "Slowest tests:", (map(select(.Test)) | slowest(20))' "$record"
done
