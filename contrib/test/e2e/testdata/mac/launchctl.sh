#!/bin/sh
# Stands in for launchctl on a Mac without a desktop login. systemd runs the job, outside of the SSH server's mounts.
XDG_RUNTIME_DIR=/run/user/$(id -u)
export XDG_RUNTIME_DIR
loaded=$HOME/.launchd-job manager=--user
case " $* " in *" system"[\ /]*) loaded=/var/lib/launchd-job manager=--system ;; esac
verb=$1
shift
if [ "${1-}" = -k ]; then
  verb=restart
  shift
fi
case ${1-} in gui/*) exit 125 ;; esac

# start runs the ProgramArguments of the loaded property list.
start() {
  systemctl $manager --quiet is-active job && return
  set --
  while IFS= read -r word; do set -- "$@" "$word"; done <"$loaded"
  if [ $manager = --system ]; then set -- --uid "$(cat "$loaded.user")" "$@"; fi
  systemd-run $manager --quiet --collect --unit job -p KillMode=process -p UnsetEnvironment=INVOCATION_ID "$@"
}

case $verb in
version) echo "Darwin Bootstrapper Version 7.0.0" ;;
enable | disable) ;;
bootstrap)
  [ ! -e /proc/self ] || [ -e /etc/mac-keeps-proc ] || exit 70 # the test has failed to hide /proc
  [ ! -e "$loaded" ] || exit 37
  if [ $manager = --system ]; then sed -n '/<key>UserName/{n;s/.*<string>\(.*\)<\/string>.*/\1/p}' "$2" >"$loaded.user"; fi
  # systemd reads $$ as $.
  sed -n '/<key>ProgramArguments/,/<\/array>/s/.*<string>\(.*\)<\/string>.*/\1/p' "$2" |
    sed 's/&#34;/"/g; s/&gt;/>/g; s/\$/$$/g' >"$loaded"
  start
  ;;
bootout)
  rm "$loaded" || exit 3
  systemctl $manager stop job || true
  ;;
kickstart) start ;;
restart)
  systemctl $manager stop job
  start
  ;;
print)
  [ -e "$loaded" ] || exit 113
  pid=$(systemctl $manager show -P MainPID job)
  if [ "$pid" = 0 ]; then echo "state = not running"; else printf 'state = running\npid = %s\n' "$pid"; fi
  ;;
*) exit 64 ;;
esac
