#!/bin/sh
# Names the tests that go test leaves out on this system, because their files are only for Linux.
set -eu
go list -e -tags integration,lint -f '{{range .IgnoredGoFiles}}{{$.Dir}}/{{.}}{{"\n"}}{{end}}' ./... | grep '_test\.go$' |
  while IFS= read -r file; do
    names=$(sed -n 's/^func \(Test[A-Za-z0-9_]*\)(t .*/\1/p' "$file" | paste -s -d ' ' -)
    if [ -n "$names" ]; then echo "skipped: ${file#"$PWD"/} needs Linux: $names"; fi
  done
