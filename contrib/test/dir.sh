#!/bin/sh
# Runs the tests that guard a directory. Run it as: make test-dir DIR=core/cli/team
#
# These are the fast tests of the directory and of the packages that import it, the smoke scripts, and the scripts that
# scripts.txt lists for the directory. None needs root.
set -eu
cd "$(dirname "$0")/../.."
dir=${1#"$PWD"/} dir=${dir#./} dir=${dir%/}
shift # the rest is the command that runs tests
if [ -z "$dir" ] || [ "$dir" = . ] || [ ! -d "./$dir" ]; then
  echo "DIR must be a subdirectory of this repository, as in: make test-dir DIR=core/cli/team" >&2
  exit 2
fi

imports=$(go list -f '{{.ImportPath}} {{join .Imports " "}} {{join .TestImports " "}} {{join .XTestImports " "}} ' ./...)
packages=$(echo "$imports" | awk -v path="$(go list -m)/$dir" 'index($0, path " ") || index($1, path "/") == 1 { print $1 }')
scripts=$(awk -v dir="$dir/" '!/^#/ { for (i = 2; i <= NF; i++) if (index(dir, $i "/") == 1 || index($i, dir) == 1) print $1 }' contrib/test/scripts.txt |
  sort -u | paste -sd'|' -)

status=0
# shellcheck disable=SC2086 # one word per package
[ -z "$packages" ] || "$@" $packages || status=$?
"$@" -tags urfave_cli_no_docs,integration -count=1 -timeout 30m -run "^TestSmokeScripts\$${scripts:+|^TestScripts\$/^($scripts)}" ./core/cli/clitest || status=$?
exit $status
