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
