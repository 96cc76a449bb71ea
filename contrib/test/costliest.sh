#!/bin/sh
# Lists the packages and the host tests that have used the most CPU time. Wall time says little, because load stretches it.
#
#   FLEET_CPU_LOG=$PWD/.cache/cpu-times make test-all
#   contrib/test/costliest.sh .cache/cpu-times
#
# A line of the log is "package PATH SECONDS" (cputime.sh) or "test NAME SECONDS" (contrib/test/e2e). A test includes its
# subtests, its lab hosts, its plane and the commands that it has run to completion.
set -eu
costliest() {
  echo "The $1s with the most CPU time, in seconds:"
  awk -v kind="$1" '$1 == kind { if (kind == "test") sub("/.*", "", $2); sum[$2] += $3 }
    END { for (name in sum) printf "%.0f\t%s\n", sum[name], name }' "$2" | sort -rn | sed -n 1,20p
}
costliest package "$1"
costliest test "$1"
