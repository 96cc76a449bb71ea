#!/bin/sh
# Runs the tests: contrib/test/run.sh quick|first|rest|race.
#
#   quick  what needs no hosts and no root
#   first  all tests that do not call tier.Slow
#   rest   the tests that the last run of "first" has left, with the programs that it has built
#   race   the short tests in "first" of the product's packages that have goroutines, with the race detector
#
# As root on Linux, the end-to-end tests start their own hosts. Tests that cannot run here are skipped, and the
# last lines list them with the reasons. RACE=1 enables the race detector in every mode.
# "race" lists its tests in .cache/tests-passed. If FLEET_PASSED names that file, "first" does not repeat them.
set -eu
cd "$(dirname "$0")/../.."
. contrib/test/goenv.sh
# The same commit gets the same random cases. With RAPID_SEED=0, as with a plain go test, each run tries new ones.
export RAPID_SEED="${RAPID_SEED:-1}"
left=.cache/tests-left
# Many tests mostly wait, so more packages and more tests run at once than there are cores.
flags='-vet=off -timeout 80m -p 4 -parallel 5'
if [ "${RACE:-}" = 1 ] || [ "${1:-}" = race ]; then
  flags="$flags -race"
  CGO_ENABLED=1
fi

# shellcheck disable=SC2086,SC2046 # one word per flag and per package
case ${1:-} in
quick)
  contrib/setup.sh quick
  FLEET_TIER=first exec go run ./contrib/test/testrun -- $flags -short ./core/cli/clitest \
    $(go list ./... | grep -vE '/(e2e|model|moving|replicas|swarm|wallclock|lab|core/ssh|planed/cli|planed/storemove|store/postgres|core/plugin)(/|$)')
  ;;
first)
  contrib/setup.sh test
  rm -f $left
  make --no-print-directory "artifact-linux-$(go env GOARCH)" >/dev/null
  if [ -n "${FLEET_PASSED:-}" ]; then flags="$flags -exec $PWD/contrib/test/skippassed.sh"; fi
  # No result is reused, because go test does not notice changes in the programs that a test builds.
  # The packages that wait longest start first.
  FLEET_TIER=first FLEET_BIN=$PWD/bin exec go run ./contrib/test/testrun -leave $left -- $flags -count=1 \
    ./contrib/test/e2e ./agentd/e2e ./contrib/test/moving ./planed/cli ./core/cli/clitest ./core/... ./planed/... ./...
  ;;
rest)
  # Each further platform compiles the standard library twice. The tests under qemu and the linter compile for the others too.
  if [ "${FLEET_RELEASES:-}" = all ]; then make --no-print-directory --old-file=build artifacts >/dev/null; fi
  contrib/test/portable.sh
  FLEET_BIN=$PWD/bin exec go run ./contrib/test/testrun -resume $left -- $flags -count=1
  ;;
race)
  # A package without goroutines and locks is covered by its callers. The scripts of clitest run programs that lack the detector.
  packages=$(grep -rlE --include='*.go' '(^|[[:space:]])go (func|[A-Za-z_.]+\()|\.Go\(|AfterFunc|"sync(/atomic)?"' agentd core planed plugins transports |
    xargs dirname | sort -u | grep -vE '/clitest$|/testdata/' | sed 's|^|./|')
  mkdir -p .cache
  # This test has one goroutine, and needs two minutes with the detector.
  FLEET_TIER=first exec go run ./contrib/test/testrun -passed .cache/tests-passed -- $flags -count=1 -short -p 3 -skip '^TestLimiterForgetsSources$' ./agentd/e2e $packages
  ;;
*)
  echo "usage: contrib/test/run.sh quick|first|rest|race" >&2
  exit 2
  ;;
esac
