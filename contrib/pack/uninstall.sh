#!/bin/sh
# Removes the files that make install has put below a prefix. Settings, logins and the data of a plane
# stay. An install copies this script to PREFIX/lib/fleet/uninstall, where it needs no argument.
#
#   uninstall [PREFIX]
set -eu
root=${1:-$(cd "$(dirname "$0")/../.." && pwd)}
list=$root/lib/fleet/installed
if [ ! -f "$list" ]; then
  echo "make install has not installed fleet in $root: $list does not exist" >&2
  exit 1
fi
entries=$(LC_ALL=C sort -r "$list")

# The list and this script are removed last, so that an interrupted run can be repeated.
echo "$entries" | while IFS= read -r entry; do
  case $entry in
  */ | ./lib/fleet/uninstall) ;;
  *) rm -f "$root/$entry" "$root/$entry.new" ;;
  esac
done
rm -f "$list" "$list.new" "$root/lib/fleet/uninstall"
echo "$entries" | while IFS= read -r entry; do
  case $entry in
  */) rmdir "$root/${entry#./}" 2>/dev/null || true ;; # a directory with other files stays
  esac
done
echo "Removed fleet from $root."
