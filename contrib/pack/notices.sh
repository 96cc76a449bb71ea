#!/bin/sh
# Prints the license notices of Go and of every module that the programs link on any system. It fails on a license that
# it does not know, so that somebody reads the terms before they ship.
#
#   contrib/pack/notices.sh [PACKAGE...]
set -eu
export LC_ALL=C CGO_ENABLED=0
go=${GO:-go}
[ $# != 0 ] || set -- ./cmd/...
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# license_of FILE prints the SPDX name, or fails.
license_of() {
  case $(tr -s '[:space:]' ' ' <"$1") in
  *'Mozilla Public License'*'ersion 2.0'*) echo MPL-2.0 ;;
  *'GENERAL PUBLIC LICENSE'* | *'Commons Clause'* | *'All advertising materials'*) return 1 ;;
  *'Apache License'*'Version 2.0'*) echo Apache-2.0 ;;
  *'Permission is hereby granted, free of charge'*) echo MIT ;;
  *'Redistribution and use in source and binary forms'*) echo BSD ;;
  *'Permission to use, copy, modify, and'*'distribute this software for any purpose with or without fee'*) echo ISC ;;
  *'free and unencumbered software released into the public domain'*) echo Unlicense ;;
  *) return 1 ;;
  esac
}

section() { # TITLE FILE
  printf '\n========================================================================\n%s\n\n' "$1"
  cat "$2"
}

for os in linux darwin; do
  GOOS=$os GOARCH=arm64 "$go" list -deps -tags urfave_cli_no_docs \
    -f '{{with .Module}}{{if not .Main}}{{.Path}}@{{.Version}}|{{.Dir}}|{{$.Dir}}{{end}}{{end}}' "$@" >>"$work/packages"
done

# A directory between a package and the root of its module can have a license of its own.
while IFS='|' read -r module root dir; do
  [ -n "$root" ] || root=${dir%/vendor/"${module%@*}"*}/vendor/${module%@*} # go list names no directory for a vendored module
  while [ "${#dir}" -ge "${#root}" ]; do
    echo "$module|$root|$dir"
    dir=${dir%/*}
  done
done <"$work/packages" | sort -u >"$work/directories"

echo "fleet's programs contain the following third-party software, unmodified. The source code of each module, including
those under MPL-2.0, is available with: go mod download MODULE@VERSION"
# Some distributions move the LICENSE out of GOROOT. This module has the same text.
go_license=$("$go" env GOROOT)/LICENSE
[ -f "$go_license" ] || go_license=$(cd "$(dirname "$0")" && "$go" list -m -f '{{.Dir}}' golang.org/x/sys)/LICENSE
section 'The Go runtime and standard library (BSD)' "$go_license"

while IFS='|' read -r module root dir; do
  licensed=no
  for file in "$dir"/LICEN[CS]E* "$dir"/[Ll]icen[cs]e "$dir"/UNLICENSE "$dir"/COPYING* "$dir"/NOTICE*; do
    [ -f "$file" ] || continue
    name=notice
    if [ "${file#"$dir"/NOTICE}" = "$file" ]; then
      name=$(license_of "$file") || { echo "$module has an unknown license: $file" >&2; exit 1; }
      licensed=yes
    fi
    section "$module${file#"$root"} ($name)" "$file"
  done
  if [ "$dir" = "$root" ] && [ $licensed = no ]; then
    echo "$module has no license file in $root" >&2
    exit 1
  fi
done <"$work/directories"
