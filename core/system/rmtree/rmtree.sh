# shellcheck shell=sh
# remove_tree PATH... is like rm -rf, but leaves mount points and their contents, and names them.
remove_tree() (
  nl='
'
  mounts='' left='' status=0
  if [ -r /proc/self/mountinfo ]; then
    # The kernel writes a space as \040, and printf reads it as \0040.
    mounts=$(sed 's/^[^ ]* [^ ]* [^ ]* [^ ]* //; s/ .*//; s/\\/\\0/g' /proc/self/mountinfo) || exit 1
    mounts=$(printf '\n%b\n.' "$mounts")
  fi
  # Systems without that list have no bind mounts, so the device number tells.
  remove_unmounted() { if [ -n "$mounts" ]; then rm -rf -- "$1"; else find "$1" -xdev -delete && [ ! -e "$1" ]; fi; }
  remove_entry() {
    [ -e "$1" ] || [ -L "$1" ] || return 0
    case $mounts in
    *"$nl$1$nl"*) left="${left:+$left, }$1" ;;
    *"$nl$1/"*)
      chmod u+rwx "$1" 2>/dev/null
      for entry in "$1"/* "$1"/.[!.]* "$1"/..?*; do remove_entry "$entry"; done
      ;;
    *)
      remove_unmounted "$1" 2>/dev/null && return
      # Some directories, such as those of Go's module cache, are not writable for their owner.
      find "$1" -xdev -type d ! -perm -700 -exec chmod u+rwx {} \; 2>/dev/null
      remove_unmounted "$1" || status=1
      ;;
    esac
  }
  for tree; do
    [ -e "$tree" ] || [ -L "$tree" ] || continue
    parent=$(CDPATH='' cd -P -- "$(dirname -- "$tree")" && pwd -P) || exit 1
    name=$(basename -- "$tree") || exit 1
    case $name in '' | . | .. | /) echo "refusing to remove $tree" >&2 && exit 1 ;; esac
    remove_entry "${parent%/}/$name"
  done
  [ -n "$left" ] || exit "$status"
  printf 'these mount points were left with their contents: %s\n' "$left" >&2
  exit 1
)
