#!/bin/sh
# Arranges built programs as they are installed below a prefix. The packages, the archives and
# make install all use this script, so they contain the same files.
#
#   contrib/pack/stage.sh fleet|fleet-plane BIN DIR
#
# PLATFORMS names the artifacts. PREFIX is the prefix that the units name (default /usr).
# PROGRAMS is a directory with the CLI for another system. BIN then gives only artifacts, completions and manual pages.
set -eu
umask 022
package=$1 bin=$2 dir=$3
source=$(dirname "$0")/../..

# put MODE DIRECTORY FILE… copies files to a directory below DIR.
put() {
  mode=$1 to=$dir/$2
  shift 2
  mkdir -p "$to"
  for file; do
    [ -f "$file" ] || { echo "$file is missing; run make artifacts first, without sudo" >&2; exit 1; }
    install -m "$mode" "$file" "$to/"
  done
}

case $package in
fleet)
  program=fleet
  programs=${PROGRAMS:-$bin}
  put 755 lib/fleet "$programs/fleet" "$programs/fleet-host" "$programs/fleet-plugins"
  put 644 lib/fleet "$programs/plugins.lock"
  for link in "$programs"/fleet-*; do
    if [ "$(readlink "$link")" = fleet-plugins ]; then ln -s fleet-plugins "$dir/lib/fleet/${link##*/}"; fi
  done
  for platform in $PLATFORMS; do
    artifact=$bin/artifacts/fleet-agent-$platform
    put 644 lib/fleet/artifacts "$artifact.tar.gz" "$artifact.json" "$artifact.json.sig"
    case $platform in linux-amd64 | linux-arm64)
      artifact=$bin/artifacts/fleet-server-$platform
      put 644 lib/fleet/artifacts "$artifact.tar.gz" "$artifact.json" "$artifact.json.sig"
      ;;
    esac
  done
  # Through the link, fleet finds its own helpers, even if somebody has copied older ones to bin/.
  mkdir -p "$dir/bin"
  ln -s ../lib/fleet/fleet "$dir/bin/fleet"
  ;;
fleet-plane)
  program=planed
  put 755 bin "$bin/planed" "$bin/depotd"
  mkdir -p "$dir/lib/systemd/system"
  for daemon in planed depotd; do
    DAEMON=${PREFIX:-/usr}/bin/$daemon awk '$1 ~ /^ExecStart=/ { $1 = "ExecStart=\"" ENVIRON["DAEMON"] "\"" } 1' \
      "$source/contrib/units/$daemon.service" >"$dir/lib/systemd/system/$daemon.service"
  done
  put 644 share/fleet "$source/contrib/prometheus/fleet.rules.yml"
  put 644 share/fleet "$source/contrib/prometheus/fleet.dashboard.json"
  put 644 share/fleet/proxy "$source"/contrib/proxy/*
  put 755 share/fleet/notify "$source"/contrib/notify/*.sh
  ;;
*) echo "usage: contrib/pack/stage.sh fleet|fleet-plane BIN DIR" >&2; exit 2 ;;
esac

share=$dir/share
mkdir -p "$share/bash-completion/completions" "$share/zsh/site-functions" "$share/fish/vendor_completions.d"
"$bin/$program" completion bash >"$share/bash-completion/completions/$program"
"$bin/$program" completion zsh >"$share/zsh/site-functions/_$program"
"$bin/$program" completion fish >"$share/fish/vendor_completions.d/$program.fish"
"$bin/$program" __manual "$share/man"
find "$share/man" -name '*.[1-8]' -exec gzip -9n {} +
put 644 "share/doc/$package" "$source/README.md" "$source/LICENSE" "$bin/THIRD_PARTY_NOTICES"
cp -R "$source/docs" "$share/doc/$package/"
chmod -R u=rwX,go=rX "$share/doc/$package"
