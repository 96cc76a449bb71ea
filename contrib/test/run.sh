#!/bin/sh
# Runs the tests: contrib/test/run.sh [quick]. As root on Linux, the end-to-end tests start
# their own hosts. Tests that cannot run here are skipped, and the last lines list them with
# the reasons. RACE=1 enables the race detector.
set -eu
cd "$(dirname "$0")/../.."
# With the Makefile's flags, the tests and the programs that they build share compiled packages.
export GOFLAGS="-trimpath -buildvcs=false -tags=urfave_cli_no_docs -ldflags=-s ${GOFLAGS:-}"
race=
if [ "${RACE:-}" = 1 ]; then race=-race; CGO_ENABLED=1; export CGO_ENABLED; fi
if [ "${1:-}" = quick ]; then
  contrib/setup.sh quick
  packages=$(go list ./... | grep -vE '/(e2e|model|moving|replicas|swarm|wallclock|lab|clitest|core/ssh|planed/cli|planed/migrate|store/postgres|core/plugin)(/|$)')
  # shellcheck disable=SC2086 # one word per package
  exec go run ./contrib/test/testrun $race -vet=off -short -p 4 $packages
fi
echo "All tests take about 25 minutes on two cores. For a quick run of under two minutes, use: make test-quick"
contrib/setup.sh test
make --no-print-directory artifacts >/dev/null
FLEET_BIN=$PWD/bin
export FLEET_BIN
contrib/test/portable.sh
# No result is reused, because go test does not notice changes in the programs that a test builds.
# Many tests mostly wait, so three packages run at once, and those that wait longest start first.
# shellcheck disable=SC2086 # one flag or none
exec go run ./contrib/test/testrun $race -vet=off -count=1 -timeout 60m -p 3 \
  ./contrib/test/e2e ./agentd/e2e ./contrib/bench/swarm ./contrib/test/wallclock ./contrib/test/replicas ./contrib/test/moving \
  ./planed/... ./core/... ./plugins/... ./...
