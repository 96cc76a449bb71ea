# shellcheck shell=sh
# The scripts that compile Go read this file. With the Makefile's flags, the linters, the tests and the programs all share
# their compiled packages.
export GOFLAGS="-trimpath -buildvcs=false -tags=urfave_cli_no_docs -gcflags=all=-dwarf=false -ldflags=-s ${GOFLAGS:-}"
export CGO_ENABLED=0
