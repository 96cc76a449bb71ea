# shellcheck shell=sh disable=SC2154 # the plugin writes the variables before this text
# This script reads the variables above and takes one argument: start, stop,
# restart, status, or supervise, which start runs in the background.
set -u
# This script's files are private. The agent gets the caller's umask, which it passes on to sessions.
caller_umask=$(umask)
umask 077
PATH=${PATH:-/usr/bin:/bin}:/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin
export PATH
trap '' HUP

# Process IDs are reused. Each stored ID is therefore stored with the start time of
# its process: clock ticks since boot together with the boot ID, or the output of
# ps.
started() {
	if [ -r "/proc/$1/stat" ]; then
		stat=$(cat "/proc/$1/stat" 2>/dev/null) || return 1
		boot=$(cat /proc/sys/kernel/random/boot_id 2>/dev/null)
		# The second field is the program's name and can contain anything.
		# shellcheck disable=SC2086
		set -- ${stat##*) }
		[ "$1" != Z ] || return 1
		shift 19
		echo "$boot:$1"
	else
		LC_ALL=C ps -o lstart= -p "$1" 2>/dev/null | tr -s ' ' _ | grep .
	fi
}

# alive FILE succeeds if the process in this file is running. It sets pid.
alive() {
	pid=
	if [ -L "$1" ]; then
		token=$(readlink "$1") || return 1
		pid=${token%% *} token=${token#* }
	else
		read -r pid token 2>/dev/null <"$1" || return 1
	fi
	case $pid in '' | *[!0-9]*) pid=; return 1 ;; esac
	[ -n "$token" ] && [ "$(started "$pid")" = "$token" ]
}

# note PID FILE stores a process in a new file. On a full disk it makes a symbolic link
# instead, because a short link needs no disk block.
note() {
	set -- "$1 $(started "$1")" "$2"
	rm -f "$2"
	echo "$1" >"$2" || ln -sf "$1" "$2"
}

record() { # record PID FILE
	note "$1" "$2.new" && mv -f "$2.new" "$2"
}

# claim makes this process the supervisor, unless there is one. Creating the link is
# atomic. A process that removes an outdated link checks again what it has removed.
claim() {
	mine=$state.pid.$$
	note $$ "$mine" || return 1
	tries=0
	until ln "$mine" "$state.pid" 2>/dev/null; do
		tries=$((tries + 1))
		if alive "$state.pid" || [ "$tries" -gt 5 ]; then
			rm -f "$mine"
			return 1
		fi
		mv "$state.pid" "$mine.old" 2>/dev/null || continue
		if alive "$mine.old"; then
			ln "$mine.old" "$state.pid" 2>/dev/null
			rm -f "$mine" "$mine.old"
			return 1
		fi
		rm -f "$mine.old"
	done
	rm -f "$mine"
}

# owner fails if the data directory was installed again and now has another supervisor or
# service manager. Missing files prove nothing, because the directory may be unmounted.
owner() {
	if alive "$state.pid"; then
		[ "$pid" = $$ ]
	elif [ -e "$0" ]; then
		claim || ! alive "$state.pid"
	else
		[ ! -e "${latch%/*}/installation" ]
	fi
}

pause() { # a sleep that a signal ends
	sleep "$1" &
	wait $!
}

# run_guard runs the script that returns to the previous version if the agent keeps
# crashing. Its result does not matter.
run_guard() {
	[ ! -f "$guard" ] || /bin/sh "$guard" "$@" </dev/null >>"$log" 2>&1
}

supervise() {
	claim || exit 0
	child='' stopping='' delay=1
	trap 'stopping=1; [ -z "$child" ] || kill -TERM "$child" 2>/dev/null' TERM INT
	# If the previous supervisor was killed, its agent may still run. Wait for it
	# instead of starting a second one.
	while [ -z "$stopping" ] && alive "$state.child"; do pause 2; done
	while [ -z "$stopping" ] && [ ! -e "$latch" ]; do
		if [ -f "$log" ] && [ "$(wc -c <"$log")" -gt 1048576 ]; then mv -f "$log" "$log.old"; fi
		# This uses true because a failed redirection of the colon command would end
		# the shell.
		[ -w "$log" ] || true >>"$log" 2>/dev/null || log=/dev/null
		run_guard starting
		[ -z "$stopping" ] || break
		began=$(date +%s)
		{
			umask "$caller_umask"
			agent
		} </dev/null >>"$log" 2>&1 &
		child=$!
		record "$child" "$state.child"
		wait "$child"
		code=$?
		# wait returns early after a signal. The agent is still running then.
		while [ "$code" -gt 128 ] && kill -0 "$child" 2>/dev/null; do
			wait "$child"
			code=$?
		done
		child=
		owner || exit 0
		rm -f "$state.child"
		echo "$code" >"$state.exit"
		run_guard ended "$code"
		[ "$code" -ne 0 ] || break
		[ -z "$stopping" ] || break
		if [ $(($(date +%s) - began)) -ge 60 ]; then delay=1; fi
		pause "$delay"
		delay=$((delay * 2))
		[ "$delay" -le 60 ] || delay=60
		owner || exit 0
	done
	rm -f "$state.pid"
}

start() {
	alive "$state.pid" && return 0
	umask "$caller_umask"
	if command -v setsid >/dev/null 2>&1; then
		setsid /bin/sh "$0" supervise </dev/null >/dev/null 2>&1 &
	else
		nohup /bin/sh "$0" supervise </dev/null >/dev/null 2>&1 &
	fi
	umask 077
	n=0
	while [ "$n" -lt 50 ]; do
		alive "$state.child" && return 0
		[ -e "$latch" ] && [ "$n" -gt 5 ] && return 0
		n=$((n + 1))
		sleep 0.1 2>/dev/null || sleep 1
	done
	return 0
}

# stop ends the agent and its supervisor by process ID, and no other process.
# Sessions continue.
stop() {
	waited=0
	while :; do
		super='' child=''
		alive "$state.pid" && super=$pid
		alive "$state.child" && child=$pid
		[ -n "$super$child" ] || break
		if [ "$waited" -eq 0 ]; then
			[ -z "$super" ] || kill -TERM "$super" 2>/dev/null
			[ -z "$child" ] || kill -TERM "$child" 2>/dev/null
		elif [ "$waited" -ge "$((stop_s * 5))" ]; then
			[ -z "$super" ] || kill -KILL "$super" 2>/dev/null
			[ -z "$child" ] || kill -KILL "$child" 2>/dev/null
		fi
		waited=$((waited + 1))
		sleep 0.2 2>/dev/null || sleep 1
	done
	rm -f "$state.pid" "$state.child"
}

status() {
	if alive "$state.child"; then
		now=running
	elif alive "$state.pid"; then
		now=starting pid=0
	elif { [ -e "$state.pid" ] || [ -L "$state.pid" ]; } && [ "${token%%:*}" = "$(cat /proc/sys/kernel/random/boot_id 2>/dev/null)" ]; then
		now=failed pid=0 # the supervisor was killed
	else
		now=stopped pid=0
	fi
	# Read the exit code last, because it is written before the supervisor exits.
	code=-
	[ ! -r "$state.exit" ] || read -r code <"$state.exit" || code=-
	case $now:$code in stopped:- | stopped:0 | stopped:143) ;; stopped:*) now=failed ;; esac
	echo "$now $pid $code"
}

case ${1-} in
start | stop | status | supervise) "$1" ;;
restart)
	stop
	start
	;;
*)
	echo "usage: $0 start|stop|restart|status" >&2
	exit 2
	;;
esac
