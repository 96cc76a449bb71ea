#!/bin/sh
# Checks formatting, generated files and shell scripts, and runs go vet and staticcheck. Run it as: make lint
set -eu
cd "$(dirname "$0")/../.."
tags=urfave_cli_no_docs,integration,lint
export GOGC=400 # for staticcheck
unformatted=$(git ls-files '*.go' | grep -v '\.pb\.go$' | xargs gofmt -l)
if [ -n "$unformatted" ]; then
  echo "not formatted: $unformatted" >&2
  exit 1
fi
go test -tags $tags -count=1 -timeout 80m ./contrib/test/layout ./contrib/test/catalog
go vet -tags $tags ./...
# Only these packages have code that the line above has not seen. Nothing runs it, so it needs no optimization.
for_mac=$(git ls-files '*_darwin.go' '*_other.go' | sed 's|^|./|; s|/[^/]*$||' | sort -u)
# shellcheck disable=SC2086 # one word per package
GOOS=darwin GOARCH=arm64 go vet -tags $tags -gcflags='all=-N -l -dwarf=false' $for_mac
go mod tidy -diff
go tool -modfile=.ci/tools.mod staticcheck -tags $tags ./...
plugins/proto/generate.sh --check
# shellcheck disable=SC2046 # one word per file
shellcheck $(git ls-files '*.sh') .ci/run
PATH=$PATH:$PWD/.cache/actionlint/bin
if command -v actionlint >/dev/null; then
  actionlint
else
  echo "skipped: the workflows in .github, because actionlint is missing (run: contrib/setup.sh check)"
fi
