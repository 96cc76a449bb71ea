#!/bin/sh
# Runs the tests of the packages that have a twin for other systems, with the twin in place of
# the Linux file. The build tag "portable" selects the twins.
set -eu
cd "$(dirname "$0")/../.."
. contrib/test/goenv.sh
packages=$(grep -rl --include='*.go' '^//go:build !linux || portable' agentd core plugins transports | xargs dirname | sort -u | sed 's|^|./|')
# These tests check what only Linux has: a signal when the parent dies, and sealed copies of plugins.
skip='TestProgramDiesWithPlugin|TestOneSealedCopyServesManyStarts|TestPluginsEndWhenHostIsKilled/starting'
# shellcheck disable=SC2086 # one word per package
exec go test -tags urfave_cli_no_docs,portable -vet=off -short -skip "$skip" $packages
