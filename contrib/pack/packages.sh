#!/bin/sh
# Packs built programs as deb, rpm and tar.gz, for make packages. nfpm writes no tar.gz, so tar does.
#
#   PLATFORMS=… SIGN_KEY=… [COMPRESSION=none] contrib/pack/packages.sh BIN OUT
#
# nfpm has its own module file, so that its libraries cannot change the versions in fleet's go.mod.
set -eu
umask 022
here=$(cd "$(dirname "$0")" && pwd)
bin=$1 go=${GO:-go}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
trap 'exit 130' INT TERM HUP
mkdir -p "$work/out" "$2"

# dpkg and rpm must sort versions as git does: 1.0.0~rc1 < 1.0.0 < 1.0.0+3.gabc1234.
VERSION=$("$bin/fleet" version | sed -E 's/^fleet v?//; s/-([0-9]+-g|dirty)/+\1/; s/^([0-9.]+)-/\1~/; s/-/./g')
ARCH=$("$go" env GOHOSTARCH)
MAINTAINER=${MAINTAINER:-fleet <fleet@fleet.example>}
export VERSION ARCH MAINTAINER
os=$("$go" env GOHOSTOS)
compression=gzip level=6
if [ "${COMPRESSION:-}" = none ]; then compression=none level=1; fi

for package in fleet fleet-plane; do
  name=$package-$VERSION-$os-$ARCH
  PREFIX=/usr "$here/stage.sh" $package "$bin" "$work/$name"
  tar -C "$work" --owner=0 --group=0 --numeric-owner -cf "$work/out/$name.tar" "$name"
  gzip -n -$level "$work/out/$name.tar"
  if [ "$os" != linux ]; then continue; fi
  nfpm=${nfpm:-$(cd "$here/../.." && "$go" tool -modfile=contrib/pack/tools.mod -n nfpm)}
  cp -R "$here/plane" "$work/$name/scripts"
  {
    cat "$here/$package.yaml"
    echo "deb: {compression: $compression}"
    echo "rpm: {compression: 'gzip:$level', buildhost: localhost}"
  } >"$work/nfpm.yaml"
  for format in deb rpm; do
    (cd "$work/$name" && "$nfpm" package --config ../nfpm.yaml --packager $format --target ../out/ >/dev/null)
  done
done

(cd "$work/out" && if command -v sha256sum >/dev/null; then sha256sum fleet*; else shasum -a 256 fleet*; fi >SHA256SUMS)
ssh-keygen -q -Y sign -n fleet-packages -f "$SIGN_KEY" "$work/out/SHA256SUMS"
for file in "$work"/out/*; do
  mv -f "$file" "$2/"
  echo "$2/${file##*/}"
done
