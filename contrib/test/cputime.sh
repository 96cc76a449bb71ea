#!/usr/bin/env bash
# Runs a test program for go test -exec, and appends its CPU time to the file in FLEET_CPU_LOG. That includes the processes
# that it has waited for. See costliest.sh.
TIMEFORMAT="%U %S"
{ spent=$({ time "$@" >&3 2>&4 3>&- 4>&-; } 2>&1); } 3>&1 4>&2
status=$?
awk -v package="${PWD#"${0%/contrib/test/*}"/}" 'END { print "package", package, $1 + $2 }' <<<"${spent//,/.}" >>"$FLEET_CPU_LOG"
exit $status
