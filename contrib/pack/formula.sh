#!/bin/sh
# Prints the Homebrew formula for the CLI's archives, whose checksums it reads from standard input.
#
#   contrib/pack/formula.sh VERSION URL <SHA256SUMS
set -eu
version=$1 url=$2
sums=$(cat)

# source_for OS ARCH PROCESSOR prints where the archive for a platform is, if there is one.
source_for() {
  file=fleet-$version-$1-$2.tar.gz
  sum=$(printf '%s\n' "$sums" | awk -v file="$file" '$2 == file { print $1 }')
  if [ -z "$sum" ]; then return; fi
  printf '    on_%s do\n      url "%s/%s"\n      sha256 "%s"\n    end\n' "$3" "${url%/}" "$file" "$sum"
}

cat <<FORMULA
class Fleet < Formula
  desc "Manage machines that accept no inbound connections"
  homepage "https://fleet.example"
  version "$version"
  license "Apache-2.0"

  on_macos do
$(source_for darwin arm64 arm; source_for darwin amd64 intel)
  end
  on_linux do
$(source_for linux arm64 arm; source_for linux amd64 intel)
  end

  def install
    prefix.install "bin", "lib", "share"
  end

  test do
    system bin/"fleet", "plugin", "describe", "service-systemd"
  end
end
FORMULA
