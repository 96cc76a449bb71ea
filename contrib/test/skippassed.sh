#!/bin/sh
# Runs a test program for go test -exec, without the tests that are listed in the file FLEET_PASSED. These have passed
# with -short, so the tests of a file that calls testing.Short run again, at their full size.
set -eu
package=fleet.example/fleet${PWD#"${0%/contrib/test/*}"}
again=$(grep -l 'testing\.Short()' ./*_test.go | xargs -r sed -n 's/^func \(Test[^(]*\).*/\1/p')
passed=$(sed -n "s|^$package ||p" "$FLEET_PASSED" | grep -vxF "$again" | paste -sd'|')
exec "$@" ${passed:+"-test.skip=^($passed)\$"}
