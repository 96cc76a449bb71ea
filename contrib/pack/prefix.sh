#!/bin/sh
# Installs built programs below a prefix, for make install.
#
#   PLATFORMS=… PREFIX=… [DESTDIR=…] contrib/pack/prefix.sh BIN
#
# The invariant: lib/fleet/installed lists each file and directory that an install has created, even
# after an interruption. uninstall.sh removes exactly these. All files are copied before the first one
# is replaced, so a full disk leaves the previous version whole. A rename replaces each file, so
# running programs continue.
set -eu
umask 022
export LC_ALL=C
here=$(dirname "$0")
case $PREFIX in
/*) ;;
*) echo "PREFIX must be an absolute path, not \"$PREFIX\"" >&2; exit 2 ;;
esac
root=${DESTDIR:-}$PREFIX
list=$root/lib/fleet/installed
# shellcheck source=/dev/null
. "$here/../../core/system/rmtree/rmtree.sh"
work=$(mktemp -d)
: >"$work/files"
cleanup() {
  while IFS= read -r file; do
    if [ -e "$root/$file.new" ] || [ -L "$root/$file.new" ]; then rm -f "$root/$file.new"; fi
  done <"$work/files"
  remove_tree "$work"
}
trap cleanup EXIT
trap 'exit 130' INT TERM HUP

"$here/stage.sh" fleet "$1" "$work/tree"
"$here/stage.sh" fleet-plane "$1" "$work/tree"
install -m 755 "$here/uninstall.sh" "$work/tree/lib/fleet/uninstall"
cd "$work/tree"
case $root in /*) ;; *) root=$OLDPWD/$root list=$OLDPWD/$list ;; esac
find . ! -type d | sort >"$work/files"

# In the list, a directory ends with a slash.
{
  if [ -f "$list" ]; then cat "$list"; fi
  cat "$work/files"
  find ./lib/fleet -type d | sed 's,$,/,'
  find . -type d | while IFS= read -r dir; do [ -d "$root/$dir" ] || echo "$dir/"; done
} | sort -u >"$work/all"
if ! mkdir -p "$root/lib/fleet" || ! cp "$work/all" "$list.new"; then
  echo "cannot write to $root; use sudo, or PREFIX=\$HOME/.local" >&2
  exit 1
fi
mv -f "$list.new" "$list"

find . -type d | while IFS= read -r dir; do mkdir -p "$root/$dir"; done
while IFS= read -r file; do cp -fP "$file" "$root/$file.new"; done <"$work/files"
while IFS= read -r file; do mv -f "$root/$file.new" "$root/$file"; done <"$work/files"

# Remove the files that only the previous version had.
grep -v '/$' "$work/all" | comm -23 - "$work/files" >"$work/old"
while IFS= read -r file; do rm -f "$root/$file"; done <"$work/old"
comm -23 "$work/all" "$work/old" >"$list.new"
mv -f "$list.new" "$list"

echo "Installed $(bin/fleet version) in $root. To remove it, run $root/lib/fleet/uninstall"
if [ -z "${DESTDIR:-}" ] && [ "$(command -v fleet)" != "$PREFIX/bin/fleet" ]; then
  echo "Add $PREFIX/bin to the start of your PATH."
fi
