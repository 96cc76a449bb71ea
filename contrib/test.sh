#!/bin/sh
# Runs the tests: contrib/test.sh [quick]. As root on Linux, the end-to-end tests start
# their own hosts. Tests that cannot run here are skipped, and the last lines list them with
# the reasons. RACE=1 enables the race detector.
set -eu
cd "$(dirname "$0")/.."
contrib/setup.sh test
race=
if [ "${RACE:-}" = 1 ]; then race=-race; CGO_ENABLED=1; export CGO_ENABLED; fi
if [ "${1:-}" = quick ]; then
  packages=$(go list ./... | grep -vE '/(e2e|model|moving|replicas|swarm|wallclock|lab|clitest|core/ssh|planed/cli|planed/migrate|store/postgres|plugins/catalog)(/|$)')
  # shellcheck disable=SC2086 # one word per package
  exec go run ./contrib/testrun $race -short $packages
fi
echo "All tests take about 25 minutes on two cores. For a quick run of under two minutes, use: make test-quick"
make --no-print-directory artifacts >/dev/null
FLEET_BIN=$PWD/bin
export FLEET_BIN
# shellcheck disable=SC2086 # one flag or none
exec go run ./contrib/testrun $race -timeout 60m -p 2 ./...
