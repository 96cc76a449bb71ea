#!/bin/sh
# Generates the Go code from the .proto files. It fails if a .proto file is incompatible with released.binpb, which
# contains the released protocols. A release that adds fields updates that file with `generate.sh --release`.
#
# Compiling buf takes minutes. A successful run therefore writes the checksums of its input and output to generated.sum,
# and `generate.sh --check` only verifies that none of these files has changed since.
# buf has its own tools.mod, so that its modules do not change the versions in go.mod.
set -eu
cd "$(dirname "$0")"
buf() { go tool -modfile=tools.mod buf "$@"; }
checksums() {
	grep -E 'bufbuild/buf v|protoc-gen-go-grpc v|google.golang.org/protobuf v' tools.mod | awk '{print $1, $2}'
	find buf.yaml buf.gen.yaml released.binpb fleet -type f | LC_ALL=C sort | xargs sha256sum
}
if [ "${1-}" = --check ]; then
	if ! checksums | diff generated.sum - >&2; then
		echo "plugins/proto has changed since its code was generated: run plugins/proto/generate.sh" >&2
		exit 1
	fi
	exit
fi
buf lint
buf breaking --against released.binpb
if [ "${1-}" = --release ]; then
	buf build --exclude-source-info --as-file-descriptor-set -o released.binpb
fi
buf generate
checksums >generated.sum
