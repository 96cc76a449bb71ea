#!/bin/sh
# Stands in for the programs of macOS, under their names. Each refuses the options that only GNU has.
name=${0##*/}
refuse() {
  echo "$name: illegal option -- $1" >&2
  exit 64
}
case $name in
uname)
  /usr/bin/uname "$@" | sed 's/^Linux/Darwin/'
  exit
  ;;
ioreg)
  echo "  \"IOPlatformUUID\" = \"$(cat /etc/machine-id)\""
  exit
  ;;
ps) # runs outside of the SSH server's mounts, because the ps of Linux needs /proc
  [ ! -e /proc/self ] || exec /usr/bin/ps "$@"
  exec systemd-run --user --quiet --pipe --collect /usr/bin/ps "$@" </dev/null
  ;;
shasum)
  [ "$1 $2" = "-a 256" ] || refuse "$1"
  shift 2
  exec /usr/lib/sha256sum "$@"
  ;;
stat)
  [ "$1 $2" = "-f %Xp %z %u %m" ] || refuse "$1"
  shift 2
  exec /usr/bin/stat -c '%f %s %u %Y' "$@"
  ;;
sync) exit 0 ;; # takes no files, and would flush the disks of the computer that runs the lab
mv)
  case $1 in
  -*T*) refuse T ;;
  -fh)
    shift
    exec /usr/bin/mv -fT "$@"
    ;;
  esac
  ;;
df)
  if [ "$1" = -Pi ]; then # prints the inodes after the blocks
    echo "Filesystem 512-blocks Used Available Capacity iused ifree %iused Mounted on"
    echo "/dev/disk3s5 965595304 400000000 500000000 45% 1000000 2500000000 0% /System/Volumes/Data"
    exit
  fi
  ;;
wc) # pads its numbers
  printf '    %s\n' "$(/usr/bin/wc "$@")"
  exit
  ;;
esac
for word; do
  case $word in
  --) break ;;
  --?*) refuse "$word" ;;
  esac
done
exec "/usr/bin/$name" "$@"
