#!/bin/sh
# Runs the tests: contrib/test/run.sh first|rest|race [FLAG OF GO TEST...]
#
#   first  the tests outside the system packages that do not call tier.Slow; they need no root and install nothing
#   rest   the system packages, and the tests that the last run of "first" has left, with the programs that it has built
#   race   the short tests in "first" of the product's packages that have goroutines, with the race detector
#
# As root on Linux, the end-to-end tests start their own hosts. Tests that cannot run here are skipped, and the
# last lines list them with the reasons. RACE=1 enables the race detector in every mode.
# "race" lists its tests in .cache/tests-passed. If FLEET_PASSED names that file, the other modes do not repeat them.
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

# The system packages test several real programs together, or the tools for that. Even linking them takes too long for make test.
system='^\./(agentd/e2e|contrib/bench|contrib/test/(access|e2e|lab|model|moving|pgtest|released|replicas|wallclock|year)|planed/store/postgres|planed/storemove)(/|$)'
skip_passed=${FLEET_PASSED:+-count=1 -exec $PWD/contrib/test/skippassed.sh}

packages_with_tests() {
  go list -f '{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}' ./... | sed 's,^fleet.example/fleet,.,'
}

# source_digest covers every file of the checkout that git does not ignore, and the settings of the run.
source_digest() {
  # Without a repository, as in an unpacked archive, changes cannot be seen, so no two runs get the same digest.
  git ls-files --error-unmatch go.mod >/dev/null 2>&1 || { echo "$$ $(date +%s)"; return; }
  {
    go env GOVERSION GOFLAGS GOOS GOARCH
    echo "$(id -u) $RAPID_SEED $flags"
    git rev-parse HEAD
    git diff --binary HEAD
    git ls-files --others --exclude-standard
    git ls-files --others --exclude-standard | git hash-object --stdin-paths
  } | git hash-object --stdin
}

# running_programs lists the packages whose tests start other programs. Go's test cache does not notice changes in those.
running_programs() {
  {
    go list -test -f '{{.ImportPath}} {{.Deps}}' ./... | sed -nE 's,^fleet.example/fleet(.*)\.test .*/contrib/test/programs[] ].*,.\1,p'
    grep -rl --include='*_test.go' 'exec\.Command' agentd cmd contrib core planed plugins transports | sed 's,^,./,; s,/[^/]*$,,'
  } | grep -v /testdata/ | sort -u
}

# shellcheck disable=SC2086,SC2046 # one word per flag and per package
case ${1:-} in
first)
  shift
  flags="$flags $* $skip_passed"
  export FLEET_TIER=first FLEET_BIN="$PWD/bin"
  mkdir -p .cache
  rm -f $left
  packages_with_tests | grep -vE "$system" >.cache/tests-packages
  running_programs | grep -xFf .cache/tests-packages >.cache/tests-programs
  status=0
  echo "Unit tests:"
  go run ./contrib/test/testrun -leave $left.units -- $flags $(grep -vxFf .cache/tests-programs .cache/tests-packages) || status=1

  # These results are reused only if nothing in the checkout has changed.
  digest=$(source_digest)
  case $flags in *-count=*) rm -f .cache/tests-digest ;; esac
  if [ "$(cat .cache/tests-digest 2>/dev/null)" = "$digest" ]; then
    echo "Tests that run programs: passed before, and the source has not changed (cached)"
  else
    echo "Tests that run programs:"
    rm -f .cache/tests-digest
    make --no-print-directory "artifact-$(go env GOHOSTOS)-$(go env GOHOSTARCH)" >/dev/null
    # The packages that wait longest start first.
    go run ./contrib/test/testrun -leave $left.programs -- $flags -count=1 \
      ./core/cli/clitest ./planed/cli $(cat .cache/tests-programs) || exit 1
    echo "$digest" >.cache/tests-digest
  fi
  cat $left.programs $left.units >$left
  echo "Left to make test-all: all tests in $(packages_with_tests | grep -cE "$system") system packages, such as contrib/test/e2e"
  if [ "$(uname -s)" != Linux ]; then contrib/test/linuxonly.sh; fi
  exit $status
  ;;
rest)
  # Each further platform compiles the standard library twice. The tests under qemu and the linter compile for the others too.
  if [ "${FLEET_RELEASES:-}" = all ]; then make --no-print-directory --old-file=build artifacts >/dev/null; fi
  contrib/test/portable.sh
  export FLEET_BIN="$PWD/bin"
  FLEET_TIER=first go run ./contrib/test/testrun -leave $left.system -- $flags $skip_passed -count=1 \
    ./agentd/e2e ./contrib/test/moving $(packages_with_tests | grep -E "$system")
  cat $left.system $left >$left.all
  exec go run ./contrib/test/testrun -resume $left.all -- $flags -count=1
  ;;
race)
  # A package without goroutines and locks is covered by its callers. The scripts of clitest run programs that lack the detector.
  packages=$(grep -rlE --include='*.go' '(^|[[:space:]])go (func|[A-Za-z_.]+\()|\.Go\(|AfterFunc|"sync(/atomic)?"' agentd core planed plugins transports |
    xargs dirname | sort -u | grep -vE '/clitest$|/testdata/' | sed 's|^|./|')
  mkdir -p .cache
  FLEET_TIER=race exec go run ./contrib/test/testrun -passed .cache/tests-passed -- $flags -count=1 -short -p 3 ./agentd/e2e $packages
  ;;
*)
  echo "usage: contrib/test/run.sh first|rest|race" >&2
  exit 2
  ;;
esac
