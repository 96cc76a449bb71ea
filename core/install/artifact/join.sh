#!/bin/sh
# This file installs the fleet agent on this machine, or updates an installed agent.
# Usage: sh FILE [--at-boot [--serial-command COMMAND]] [flags of agentd enroll]
# With --at-boot, it installs only a service that joins at the next boot, for a disk image.
# `fleet admit` or `fleet artifact bundle` wrote the file. A tar archive follows the script. Do not edit the file.
if [ "$(head -n 1 "$0" 2>/dev/null)" = "$(printf '#!/bin/sh\r')" ]; then # these comments hide a CR from the shell
  echo "fleet-join: a transfer has changed the line ends; copy the file again in binary mode" >&2 #
  exit 9 #
fi #
set -eu
version=@VERSION@
platforms=@PLATFORMS@
shared=@SHARED@
plane=@PLANE@
pin=@PIN@
lines=@LINES@
size=@SIZE@

fail() {
  printf 'fleet-join: %s\n' "$2" >&2
  exit "$1"
}
damaged() { fail 9 "$0 is incomplete or damaged; copy the file again, and compare its SHA-256"; }
contains() { case " $1 " in *" $2 "*) ;; *) return 1 ;; esac; }
payload() { LC_ALL=C tail -n "+$((lines + 1))" <"$0"; }

# in_chroot compares our root directory with that of process 1, which only root can inspect. A bind mount of the same
# directory differs only in its view of the mount table.
# shellcheck disable=SC3013 # all of Linux's shells have -ef
in_chroot() {
  { [ "$(uname -s)" = Linux ] && [ "$(id -u)" = 0 ]; } || return 1
  [ -e /proc/self ] || return 0
  [ -e /proc/1/root/. ] || return 1
  [ / -ef /proc/1/root/. ] || return 0
  [ /proc/self/ns/mnt -ef /proc/1/ns/mnt ] && [ "$(head -n 1 /proc/self/mountinfo)" != "$(head -n 1 /proc/1/mountinfo)" ]
}

usage() {
  cat <<END
Usage: sh $0 [--at-boot [--serial-command COMMAND]] [flags of agentd enroll]

Installs the fleet agent $version on this machine, or updates an installed agent.

  --at-boot                  install only a service that joins at the next boot, for a disk
                             image; with --admission, the service also starts now
  --serial-command COMMAND   with --at-boot: a shell command that prints the serial number
                             (default: the number in the firmware)

END
}
at_boot=
serial_command=
help=
for word; do
  case $word in
  --at-boot) at_boot=yes ;;
  --serial-command | --serial-command=*) serial_command=yes ;;
  -h | --help) help=yes ;;
  esac
done
if [ -n "$help" ]; then
  usage
  at_boot=
  set -- --help
elif [ -n "$serial_command" ] && [ -z "$at_boot" ]; then
  fail 2 "--serial-command needs --at-boot"
fi

{ [ -f "$0" ] && head -n 2 <"$0" | grep -q 'fleet agent'; } ||
  fail 2 "the script cannot read itself from a pipe; save it as a file, and run: sh FILE"
here=$(uname -s | tr '[:upper:]' '[:lower:]')/$(uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/; s/^armv[678]l$/arm/')
platform=$here
[ "$here" != linux/arm64 ] || contains "$platforms" "$here" || platform=linux/arm # a 64-bit kernel can run 32-bit programs
contains "$platforms" "$platform" ||
  fail 9 "this file is for $platforms, but this machine is $here; write it again with --os ${here%/*} --arch ${here#*/}"
prefix=${platform#*/}.
[ "$platform" != "${platforms%% *}" ] || prefix=
if [ -z "$help" ] && contains "$shared" admission; then
  case $(ls -lLd -- "$0") in
  ????------*) ;;
  *) # Joining spends the secret, whereas refusing would leave it valid.
    chmod -- go-rwx "$0" 2>/dev/null || true # a USB stick may have no modes
    printf 'fleet-join: warning: other accounts had access to the secret in %s; delete the file once the machine has joined\n' "$0" >&2
    ;;
  esac
fi
for tool in tar gzip mktemp tail wc; do
  command -v "$tool" >/dev/null || fail 9 "this machine has no $tool"
done
[ "$(($(payload | wc -c)))" = "$size" ] || damaged

dir=
# The archives have no directories, so nothing here is removed recursively.
# shellcheck disable=SC2317 # the trap calls it
clean() { [ -z "$dir" ] || { rm -f "$dir"/* && rmdir "$dir"; } || true; }
trap clean EXIT
trap 'exit 129' HUP
trap 'exit 130' INT
trap 'exit 143' TERM

# A directory can be full, or mounted with noexec. The script then tries the next one.
unpack() {
  dir=$(mktemp -d "$1/fleet-join.XXXXXX") || return 1
  # shellcheck disable=SC2086 # one word per file
  payload | tar -xf - -C "$dir" $shared "${prefix}manifest.json" "${prefix}manifest.json.sig" "${prefix}agent.tar.gz" || return 1
  for file in manifest.json manifest.json.sig agent.tar.gz; do
    [ -z "$prefix" ] || mv "$dir/$prefix$file" "$dir/$file" || return 1
  done
  gzip -t "$dir/agent.tar.gz" || damaged
  gzip -dc "$dir/agent.tar.gz" | tar -xf - -C "$dir" && "$dir/agentd" version >/dev/null 2>&1
}
payload | tar -tf - >/dev/null || damaged
for base in "${TMPDIR:-/tmp}" "${HOME:-/var/tmp}"; do
  unpack "$base" && break
  clean
  dir=
done
[ -n "$dir" ] ||
  fail 1 "cannot unpack and run agentd $version; set TMPDIR to a directory with 64 MiB of free space in which programs can run"
"$dir/agentd" enroll --initial-signers - --help >/dev/null 2>&1 || # an unknown flag is a usage error
  fail 9 "agentd $version is too old to enroll from a bundle; write the bundle with a newer artifact"

[ -z "$pin" ] || set -- --ca-pin "$pin" "$@"
if [ -n "$at_boot" ]; then
  sh "$dir/firstboot.sh" install "$0" --plane "$plane" "$@"
  exit
fi
if [ -z "$help" ] && in_chroot; then
  echo "fleet-join: warning: this is a chroot, so the agent may not start after a reboot; in an OS installer or a disk image, add --at-boot" >&2
fi
[ ! -e "$dir/admission" ] || set -- --admission "$dir/admission" "$@" # firstboot.sh finds the file itself
trap : INT # agentd decides the exit code, because Ctrl-C at its sudo prompt skips only that step
"$dir/agentd" enroll --plane "$plane" --artifact-signers "$dir/artifact-signers" --initial-signers "$dir/signers" "$@"
exit
# fleet.bundle/v1
