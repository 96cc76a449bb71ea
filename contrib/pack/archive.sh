#!/bin/sh
# Packs the directory DIR/NAME as OUT/NAME.tar.gz, with root as the owner of all files. nfpm writes no tar.gz.
#
#   contrib/pack/archive.sh GZIP_LEVEL DIR/NAME OUT
set -eu
level=$1 dir=${2%/*} name=${2##*/} out=$3

# GNU tar and the bsdtar of a Mac have no option for the owner in common.
case $(tar --version) in
*bsdtar*) set -- --uid 0 --gid 0 ;;
*) set -- --owner=0 --group=0 ;;
esac
tar -C "$dir" "$@" --numeric-owner -cf "$out/$name.tar" "$name"
gzip -n "-$level" "$out/$name.tar"
