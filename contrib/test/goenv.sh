# shellcheck shell=sh
# The scripts that compile Go read this file. With the Makefile's flags, the linters, the tests and the programs all share
# their compiled packages.
GOFLAGS="-trimpath -buildvcs=false -tags=urfave_cli_no_docs -gcflags=all=-dwarf=false -ldflags=-s ${GOFLAGS:-}"
# The compiler and the linker are faster with fewer garbage collections. The tests keep the default.
export GOFLAGS="'-toolexec=env GOGC=400' $GOFLAGS"
export CGO_ENABLED=0
# An agent whose data is in memory refuses rotations and updates. The TMPDIR of a Mac is too long for the path of a socket.
if [ "$(uname -s)" = Darwin ]; then
  export TMPDIR=/private/tmp
elif [ "$(stat -f -c %T "${TMPDIR:-/tmp}")" = tmpfs ]; then
  export TMPDIR=/var/tmp
fi
