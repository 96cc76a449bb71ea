#!/bin/sh
# Packs built programs as deb, rpm and tar.gz, for make packages.
#
#   PLATFORMS=… SIGN_KEY=… [COMPRESSION=none] [DOWNLOAD_URL=…] contrib/pack/packages.sh BIN OUT [DIR/cli-OS-ARCH…]
#
# Each further directory holds the CLI for another system, which gets only an archive.
# nfpm has its own module file, so that its libraries cannot change the versions in fleet's go.mod.
set -eu
umask 022
here=$(cd "$(dirname "$0")" && pwd)
bin=$1 out=$2 go=${GO:-go}
shift 2
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
trap 'exit 130' INT TERM HUP
mkdir -p "$work/out" "$out"

# dpkg and rpm must sort versions as git does: 1.0.0~rc1 < 1.0.0 < 1.0.0+3.gabc1234.
VERSION=$("$bin/fleet" version | sed -E 's/^fleet v?//; s/-([0-9]+-g|dirty)/+\1/; s/^([0-9.]+)-/\1~/; s/-/./g')
# GitHub renames a file with a ~, which would break the checksums and the formula's URLs.
in_names=$(echo "$VERSION" | tr '~' -)
ARCH=$("$go" env GOHOSTARCH)
MAINTAINER=${MAINTAINER:-fleet <fleet@fleet.example>}
export VERSION ARCH MAINTAINER
os=$("$go" env GOHOSTOS)
compression=gzip level=6
if [ "${COMPRESSION:-}" = none ]; then compression=none level=1; fi

# documents prints the entries for share/doc and share/man, with which the list of contents ends. rpm wants each of
# these files marked, and nfpm cannot mark a tree.
documents() {
  find share/doc/* -type d | sort | sed 's|.*|  - {dst: /usr/&, type: dir}|'
  find share/doc share/man -type f | sort >../documents
  sed 's|.*|  - {src: &, dst: /usr/&, packager: deb}|' ../documents
  sed 's|.*|  - {src: &, dst: /usr/&, type: doc}|' ../documents
}

for programs; do
  name=fleet-$in_names-${programs##*/cli-}
  PROGRAMS=$programs "$here/stage.sh" fleet "$bin" "$work/$name"
  "$here/archive.sh" $level "$work/$name" "$work/out"
  rm -r "${work:?}/$name"
done

for package in fleet fleet-plane; do
  name=$package-$in_names-$os-$ARCH
  PREFIX=/usr "$here/stage.sh" $package "$bin" "$work/$name"
  "$here/archive.sh" $level "$work/$name" "$work/out"
  if [ "$os" != linux ]; then continue; fi
  nfpm=${nfpm:-$(cd "$here/../.." && "$go" tool -modfile=contrib/pack/tools.mod -n nfpm)}
  cp -R "$here/plane" "$work/$name/scripts"
  cp "$here/copyright" "$work/$name/"
  cat >"$work/$name/changelog.yaml" <<CHANGELOG
- semver: "$VERSION"
  date: $(date -u +%Y-%m-%dT%H:%M:%SZ)
  packager: "$MAINTAINER"
  deb: {urgency: medium, distributions: [stable]}
  changes: [{note: "Version $VERSION."}]
CHANGELOG
  {
    cat "$here/$package.yaml"
    (cd "$work/$name" && documents)
    echo "changelog: changelog.yaml"
    echo "deb: {compression: $compression}"
    echo "rpm: {compression: 'gzip:$level', buildhost: localhost, group: System/Management}"
  } >"$work/nfpm.yaml"
  for format in deb rpm; do
    (cd "$work/$name" && "$nfpm" package --config ../nfpm.yaml --packager $format --target ../out/ >/dev/null)
  done
done

for file in "$work"/out/*~*; do
  [ ! -e "$file" ] || mv "$file" "$work/out/$(basename "$file" | tr '~' -)"
done

sums() { (cd "$work/out" && if command -v sha256sum >/dev/null; then sha256sum fleet*; else shasum -a 256 fleet*; fi); }
sums | "$here/formula.sh" "$in_names" "${DOWNLOAD_URL:-file://$(cd "$out" && pwd)}" >"$work/fleet.rb"
mv "$work/fleet.rb" "$work/out/"
sums >"$work/out/SHA256SUMS"
ssh-keygen -q -Y sign -n fleet-packages -f "$SIGN_KEY" "$work/out/SHA256SUMS"
for file in "$work"/out/*; do
  mv -f "$file" "$out/"
  echo "$out/${file##*/}"
done
