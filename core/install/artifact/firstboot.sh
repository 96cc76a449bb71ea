#!/bin/sh
# This is the first-boot service of a disk image. It makes the machine join the fleet, and then removes itself.
#
#   firstboot.sh install BUNDLE FLAG…   fleet-join.sh --at-boot runs this in the unpacked bundle
#   firstboot.sh run                    the service manager runs this at each boot
#
# "install" creates no identity. Each step of "run" can be repeated, and the service is removed only after the agent has
# checked in, so a machine can lose its power or its uplink at any time.
#
# "install" also writes the agent's service, so "run" needs to write only below /var/lib. With a read-only /etc, the files
# of this service stay there, and do nothing.
#
# A disk can be copied after it has booted. Its keys therefore count only on the hardware that has made them. If two
# devices look alike, the plane gives the approval to one of them, and agentd makes new keys on the other.
set -eu
service_umask=$(umask)
umask 077
home=/var/lib/fleet-join
data=/var/lib/fleet-agent/root
unit=/etc/systemd/system/fleet-join.service
unit_link=/etc/systemd/system/multi-user.target.wants/fleet-join.service
preset=/etc/systemd/system-preset/00-fleet-join.preset
init=/etc/init.d/fleet-join
init_link=/etc/runlevels/default/fleet-join
# These files keep the agent's service from starting before the machine has joined.
unit_wait=/etc/systemd/system/fleet-agent@root.service.d/fleet-join.conf
init_wait=/etc/conf.d/fleet-agent-root
# With a vendor's service manager, this latch keeps the service from starting before the next boot.
vendor_wait=/run/fleet-join/latch

say() { printf 'fleet-join: %s\n' "$1" >&2; }
fail() {
  say "$2"
  exit "$1"
}

# put copies a file into the service's directory, under the name $2. A reader sees all of it or nothing.
put() {
  cat <"$1" >"$home/new" && sync && mv "$home/new" "$home/$2"
}

# add_flag stores one word of the command line of agentd enroll.
add_flag() {
  [ "$(printf %s "$1" | wc -l)" -eq 0 ] || fail 2 "a flag contains a line break"
  printf '%s\n' "$1" >>"$from/flags"
}

# read_flags stores the flags in the unpacked bundle, with the files that they name, which may be gone at the next boot.
read_flags() {
  while [ $# -gt 0 ]; do
    flag=$1
    shift
    case $flag in
    --*=*)
      set -- "${flag#*=}" "$@"
      whole=$flag
      flag=${flag%%=*}
      ;;
    *) whole= ;;
    esac
    case $flag in
    --at-boot) ;;
    --serial-command | --admission | --signers | --*-file)
      [ $# -gt 0 ] || fail 2 "$flag needs a value"
      keep_value "$flag" "$1"
      shift
      ;;
    *)
      add_flag "${whole:-$flag}"
      [ -z "$whole" ] || shift
      ;;
    esac
  done
}

keep_value() {
  if [ "$1" = --serial-command ]; then
    printf '%s\n' "$2" >"$from/serial-command"
    return
  fi
  { [ -f "$2" ] && [ -s "$2" ]; } || fail 2 "$1: $2 is empty or not a file"
  case $1 in
  --admission) name=admission ;;
  --gate-token-file) name=gate-token ;;
  *)
    name=flag-${1#--}
    add_flag "$1=$home/$name"
    ;;
  esac
  cat <"$2" >"$from/$name"
}

# with_flags runs a command with the flags in the file $1 at its end.
with_flags() {
  file=$1
  shift
  while IFS= read -r word; do
    set -- "$@" "$word"
  done <"$file"
  "$@"
}

# add_unit writes a preset too, because Fedora's first boot and mkosi disable each unit that has none.
add_unit() {
  mkdir -p "${unit_link%/*}" "${preset%/*}"
  echo "enable ${unit##*/}" >"$preset"
  cat >"$unit" <<END
[Unit]
Description=Join the fleet
RequiresMountsFor=$home
ConditionPathExists=$home/firstboot.sh
After=local-fs.target

[Service]
User=root
ExecStart=/bin/sh $home/firstboot.sh run
Restart=on-failure
RestartSec=30
StandardError=journal+console

[Install]
WantedBy=multi-user.target
END
  ln -sf "$unit" "$unit_link"
}

# add_init redirects the log itself, because Debian's start-stop-daemon lacks the flag for OpenRC's error_log.
add_init() {
  cat >"$init" <<END
#!/sbin/openrc-run
description="Join the fleet"
command=/bin/sh
command_args="-c '[ ! -e $home/firstboot.sh ] || exec /bin/sh $home/firstboot.sh run 2>/run/fleet-join.log'"
command_background=yes
pidfile=/run/fleet-join.pid
END
  chmod 755 "$init"
  ln -sf "$init" "$init_link"
}

# named_manager prints the value of --service-manager.
named_manager() {
  with_flags "$from/flags" printf '%s ' | sed -n 's/.*--service-manager[= ]\([a-z0-9-]*\) .*/\1/p'
}

# vendor_service ACTION DIRECTORY manages this service with the vendor's plugin in a directory.
vendor_service() {
  "$2/fleet-plugins" join-service "$1" "$(cat "$home/manager")" "$2" "$home"
}

# add_vendor sets the latch only if a boot removes it. Some service managers start a service as soon as it is enabled.
add_vendor() {
  echo "$manager" >"$home/manager"
  if [ ! -e "$home/admission" ] && grep -qs ' /run tmpfs ' /proc/mounts; then
    mkdir -p "${vendor_wait%/*}"
    : >"$vendor_wait"
  fi
  vendor_service add "$home" || fail 1 "cannot register the service fleet-join with $manager"
}

# add_agent_service writes and enables the agent's service for the service manager $1.
add_agent_service() {
  [ ! -e "$data/service.json" ] || return 0
  if grep -qE '^--(data|runtime|service-manager)(=|$)' "$home/flags" || ! "$from/fleet-plugins" prepare-image "$1"; then
    say "warning: the agent's service is written at the first boot, so /etc must be writable and must keep its changes"
  elif [ "$1" = systemd ]; then
    mkdir -p "${unit_wait%/*}"
    printf '%s\n' '[Unit]' "RequiresMountsFor=$data" "ConditionPathExists=$data/service.json" >"$unit_wait"
    ln -sf "${unit_wait%.d/*}" "${unit_link%/*}/"
  else
    mkdir -p "${init_wait%/*}"
    [ -e "$init_wait" ] || echo "required_files=$data/service.json" >"$init_wait"
    ln -sf "${init%/*}/${init_wait##*/}" "${init_link%/*}/"
  fi
}

# check_tools fails while a person still builds the image, and not at the first boot of a copy.
check_tools() {
  missing=
  for tool in cat chmod cmp cp cut dirname grep head id ln mkdir mv readlink rm rmdir sleep sync tr wc; do
    command -v "$tool" >/dev/null || missing="$missing $tool"
  done
  [ -z "$missing" ] || fail 9 "--at-boot needs programs that this system lacks:$missing"
}

install_service() {
  check_tools
  from=${0%/*}
  bundle=$(readlink -f "$1")
  shift
  [ "$(id -u)" = 0 ] || fail 9 "--at-boot needs root"
  read_flags "$@"
  if command -v systemctl >/dev/null; then
    add=add_unit
    manager=systemd
  elif [ -x /sbin/openrc-run ] && [ -d "${init_link%/*}" ]; then
    add=add_init
    manager=openrc
  else
    add=add_vendor
    manager=$(named_manager)
    [ -f "$from/fleet-service-$manager" ] ||
      fail 9 "--at-boot needs systemd or OpenRC, or --service-manager with the name of a plugin in this bundle"
  fi
  "$from/agentd" enroll --image - --help >/dev/null 2>&1 || fail 9 "this agentd is too old for --at-boot; write the bundle with a newer artifact"
  with_flags "$from/flags" "$from/agentd" enroll --help >/dev/null
  [ -e "$from/admission" ] || [ ! -e "$data/installation" ] ||
    fail 9 "this system has an identity in $data, which all copies would share; remove it first: $data/current/agentd uninstall"

  # Without an admission, the key is for copies. The machine removes the bundle too, because the key is in it.
  if [ -s "$from/image-key" ]; then
    printf '%s\n' "$bundle" >"$from/bundle"
  fi
  rm -f "$from/agent.tar.gz" "$home"/*
  mkdir -p "$home"
  cp -Pp "$from"/* "$home"
  (umask 022 && $add)
  (umask 022 && add_agent_service "$manager")
  sync
  if [ -e "$home/admission" ]; then
    start_service
    say "installed the service fleet-join, which tries to join until it succeeds, also after a reboot"
  elif [ -s "$home/image-key" ]; then
    say "installed the service fleet-join; from its next boot, each copy of this disk waits for fleet approve"
  else
    say "installed the service fleet-join; each copy of this disk needs a file from fleet admit on its boot partition"
    say "for fleet approve, write the bundle with: fleet image build NAME"
  fi
}

# start_service starts the service if the service manager runs, as it does under cloud-init.
start_service() {
  if [ -e "$home/manager" ]; then
    rm -f "$vendor_wait"
    vendor_service start "$home" 2>/dev/null || say "cannot start the service now; it starts at the next boot"
  elif [ -d /run/systemd/system ]; then
    systemctl daemon-reload
    systemctl restart --no-block fleet-join.service
  elif [ -e /run/openrc/softlevel ]; then
    "$init" restart
  fi
}

# first_value prints the first line of the first of these files that has a value. Vendors fill unused fields with
# placeholders, which are compared without case, punctuation and zeros.
first_value() {
  for file; do
    value=$(LC_ALL=C tr -d '\000' 2>/dev/null <"$file" | head -n 1 | cut -c 1-200)
    case $(printf %s "$value" | LC_ALL=C tr '[:upper:]' '[:lower:]' | LC_ALL=C tr -cd 'a-z1-9') in
    '' | none | null | na | empty | unknown | invalid | default | defaultstring | oem | oemserial | tbd | tbdbyoem | tobefilled*) ;;
    notspecified | notapplicable | notavailable | notpresent | notsettable | notset | notdefined | undefined | unspecified) ;;
    serial | *serialnumber | *serialnum | systemproductname | 12345678 | 123456789 | sys123456789 | mb123456789 | 123456789abcdef) ;;
    xxxxxxxx* | ffffffff | ffffffffffff*) ;;
    *)
      printf '%s\n' "$value"
      return
      ;;
    esac
  done
}

# run_serial_command gives the command a minute. Its children can outlive it, so one that hangs does not run again.
run_serial_command() {
  sh "$home/serial-command" </dev/null >"$home/serial-output" &
  child=$!
  seconds=0
  while kill -0 "$child" 2>/dev/null; do
    if [ "$seconds" = 60 ]; then
      kill -KILL "$child"
      serial_hangs=yes
      return 1
    fi
    sleep 1
    seconds=$((seconds + 1))
  done
  wait "$child"
}

# read_serial sets $serial, and says why if it is empty. A command gets three tries, because a device can appear late.
read_serial() {
  if [ ! -e "$home/serial-command" ]; then
    serial=$(first_value /sys/class/dmi/id/product_serial /sys/class/dmi/id/board_serial /sys/firmware/devicetree/base/serial-number)
    [ -n "$serial" ] || say "this machine asks without a number, because its firmware has none, or only a placeholder"
    return
  fi
  serial=
  for delay in 0 4 8; do
    [ -z "$serial_hangs" ] || break
    sleep "$delay"
    if run_serial_command; then
      serial=$(first_value "$home/serial-output")
      [ -z "$serial" ] || return 0
      why="prints none, or only a placeholder"
    else
      why="fails with the status $?"
    fi
  done
  [ -z "$serial_hangs" ] || why="takes longer than a minute"
  say "this machine asks without a number, because --serial-command $why"
}

# traits prints what else tells devices apart, as lines "KIND VALUE". It leaves out local MAC addresses, which can be
# random at each boot.
traits() {
  trait uuid /sys/class/dmi/id/product_uuid
  trait board /sys/class/dmi/id/board_serial
  for port in /sys/class/net/*; do
    [ ! -e "$port/device" ] || ! grep -qs '^.[048c]:' "$port/address" || trait mac "$port/address"
  done
  for disk in /sys/block/*/device; do
    trait disk "$disk/cid" "$disk/wwid" "$disk/serial"
  done
}

trait() {
  kind=$1
  shift
  value=$(first_value "$@")
  [ -z "$value" ] || printf '%s %s\n' "$kind" "$value"
}

# is_same_device compares $serial and the traits in $1 with the stored ones. Ports and disks come and go, so one common
# value of a kind is enough, and a kind that one side lacks says nothing.
is_same_device() {
  if [ -z "$serial" ] && [ -n "$(cat "$home/serial")" ]; then
    # The number can be unreadable at one boot. A trait of the board then decides, because a disk can move.
    values=$(printf '%s\n' "$1" | grep -E '^(uuid|board|mac) ') || return 1
    grep -qsFx "$values" "$home/traits" || return 1
  elif [ "$serial" != "$(cat "$home/serial")" ]; then
    return 1
  fi
  for kind in uuid board mac disk; do
    values=$(printf '%s\n' "$1" | grep "^$kind ") || continue
    ! grep -qs "^$kind " "$home/traits" || grep -qFx "$values" "$home/traits" || return 1
  done
}

# describe writes what the machine reports about its hardware. It first removes the keys that another device has made.
describe() {
  [ ! -e "$data/credential" ] || return 0
  read_serial
  found=$(traits)
  if [ -e "$home/serial" ]; then
    ! is_same_device "$found" || return 0
    say "this disk was started on other hardware before, so it makes new keys"
    rm -f "$home/approval" "$home/credential" "$data/installation" "$data/signing-key" "$data/orders" "$data/orders.note" || return
  fi
  first_value /sys/class/dmi/id/product_name /sys/firmware/devicetree/base/model >"$home/model"
  printf '%s\n' "$found" >"$home/traits"
  printf '%s\n' "$serial" | put /dev/stdin serial
}

# enroll runs agentd enroll with the stored flags. Orders inherit its umask, so it must not get this script's.
enroll() (
  umask "$service_umask"
  with_flags "$home/flags" "$home/agentd" enroll --artifact-signers "$home/artifact-signers" --initial-signers "$home/signers" "$@" >&2
)

# find_admission copies the boot partition's admission, because a FAT partition cannot keep a file private.
find_admission() {
  set --
  for file in /boot/firmware/*.admission /boot/*.admission /boot/efi/*.admission /efi/*.admission; do
    [ ! -f "$file" ] || set -- "$@" "$file"
  done
  if [ $# -gt 1 ]; then
    say "cannot choose among several admissions: $*"
  elif [ $# = 1 ]; then
    on_partition=$1
    cmp -s "$1" "$home/admission" || put "$1" admission
  fi
}

try_to_join() {
  [ ! -s "$home/image-key" ] || describe || return
  find_admission
  if [ -e "$home/admission" ]; then
    status=0
    enroll --admission "$home/admission" || status=$?
    case $status in
    2 | 9) on_partition= ;; # the file is damaged, used or expired, so the machine asks for approval
    *) return "$status" ;;
    esac
  fi
  if [ ! -s "$home/image-key" ]; then
    say "waiting for a valid file from fleet admit on the boot partition"
    return 1
  fi
  set -- --image "$home"
  [ ! -s "$home/gate-token" ] || set -- "$@" --gate-token-file "$home/gate-token"
  enroll "$@"
}

# erase overwrites a file and removes it. Flash memory can still keep an earlier copy.
erase() {
  [ -f "$1" ] || return 0
  shred -n 1 "$1" 2>/dev/null || true
  rm -f "$1" || say "cannot remove $1"
}

has_image_key() {
  [ -f "$1" ] && [ -s "$home/image-key" ] && LC_ALL=C tr -d '\000' <"$1" | LC_ALL=C grep -qFf "$home/image-key"
}

remove_system_files() {
  [ "$(cat "$init_wait")" != "required_files=$data/service.json" ] || rm -f "$init_wait"
  rm -f "$unit_wait"
  rmdir "${unit_wait%/*}"
  rm -f "$unit_link" "$unit" "$preset" "$init_link" "$init"
}

# remove_service removes the secrets first. If it is interrupted, the next boot goes on here.
remove_service() {
  if [ -s "$home/bundle" ]; then
    bundle=$(cat "$home/bundle")
    ! has_image_key "$bundle" || erase "$bundle"
  fi
  for name in image-key admission credential approval gate-token; do
    erase "$home/$name"
  done
  for file in "$home"/* "$home"/.[!.]*; do
    case ${file##*/} in
    firstboot.sh | joined | manager) ;;
    *) [ -d "$file" ] || rm -f "$file" ;;
    esac
  done
  sync
  if [ -e "$home/manager" ]; then
    # The removal stops this script, so it runs in a child. If /etc is read-only, wait, or the service would be restarted.
    (vendor_service remove "$data/current" && remove_home) &
    wait $! || while sleep 3600; do :; done
  else
    remove_system_files 2>/dev/null || true # /etc can be read-only
    remove_home
  fi
}

remove_home() {
  rm -f "$home/firstboot.sh" "$home/joined" "$home/manager"
  rmdir "$home" || true
  sync
}

run_service() {
  pause=2
  on_partition=
  serial_hangs=
  while [ ! -e "$home/joined" ]; do
    if try_to_join; then
      erase "$on_partition"
      : >"$home/joined"
      sync
    else
      sleep "$pause"
      pause=$((pause < 16 ? pause * 2 : 30))
    fi
  done
  remove_service
  [ ! -d /run/systemd/system ] || systemctl daemon-reload
}

verb=$1
shift
"${verb}_service" "$@"
