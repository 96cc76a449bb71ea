#!/bin/sh
# Checks formatting, generated files and shell scripts, and runs go vet and staticcheck.
set -eu
cd "$(dirname "$0")/../.."
. contrib/test/goenv.sh
export GOGC=400 # for staticcheck
unformatted=$(git ls-files '*.go' | grep -v '\.pb\.go$' | xargs gofmt -l)
if [ -n "$unformatted" ]; then
  echo "not formatted: $unformatted" >&2
  exit 1
fi
go vet ./...
GOOS=darwin GOARCH=arm64 go vet -gcflags='all=-N -l -dwarf=false' ./... # nothing runs this code, so it needs no optimization
go mod tidy -diff
go tool -modfile=.ci/tools.mod staticcheck ./...
plugins/proto/generate.sh --check
# shellcheck disable=SC2046 # one word per file
shellcheck $(git ls-files '*.sh') .ci/run
PATH=$PATH:$PWD/.cache/actionlint/bin
if command -v actionlint >/dev/null; then
  actionlint
else
  echo "skipped: the workflows in .github, because actionlint is missing (run: contrib/setup.sh check)"
fi
