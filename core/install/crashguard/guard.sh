#!/bin/sh
# Written by fleet. The service manager runs "starting" before each start of agentd, and
# "ended STATUS [RESULT]" after each end if it can. If the current version is damaged or
# keeps failing, "starting" makes the previous version current.
set -u
umask 077
PATH=/usr/bin:/bin:/usr/sbin:/sbin:/usr/local/bin:${PATH:-}
LC_ALL=C
export PATH LC_ALL
cd "${0%/*}" || exit 0

# A version has failed after this many crashes, each within $window seconds of the last.
limit=5
window=600
# The limit if the other version has failed too. The cause is then probably elsewhere.
limit_again=30

current=$(readlink current) current=${current##*/}
previous=$(readlink previous) previous=${previous##*/}
now=$(date +%s)
boot=$(cat /proc/sys/kernel/random/boot_id 2>/dev/null || sysctl -n kern.bootsessionuuid 2>/dev/null)
# Counts and marks are valid for one version during one boot of one host.
run=$(printf '%.8s-%.12s' "$boot" "$current")

# store NAME TEXT keeps a short text as a symbolic link, which needs no disk block.
store() { ln -sf "$2" "$1"; }

say() {
	echo "agentd guard: $1" >&2
	echo "$(date -u +%Y-%m-%dT%H:%M:%S.000Z) [WARN]  agentd.guard: $1" >>log/agentd.log
}

sha256() {
	{ sha256sum <"$1" || shasum -a 256 <"$1" || openssl dgst -sha256 <"$1"; } 2>/dev/null |
		sed -n 's/.*\([0-9a-f]\{64\}\).*/\1/p'
}

# condition ID prints intact, damaged or unknown for the agentd of a version. The ID is the
# hash of the manifest, and the manifest has the hash of the program.
condition() {
	dir=versions/$1
	if [ ! -s "$dir/agentd" ] || [ ! -x "$dir/agentd" ]; then
		echo damaged
		return
	fi
	want=$(sed -n '/"path": "agentd",/,/}/s/.*"sha256": "\([0-9a-f]*\)".*/\1/p' "$dir/manifest.json")
	have=$(sha256 "$dir/agentd")
	if [ -z "$want" ] || [ -z "$have" ] || [ "$(sha256 "$dir/manifest.json")" != "$1" ]; then
		echo unknown
	elif [ "$have" = "$want" ]; then
		echo intact
	else
		echo damaged
	fi
}

# crashes prints the length of the series of crashes that is going on.
crashes() {
	# shellcheck disable=SC2046 # the link has three words: run, count and time
	set -- $(readlink guard.crashes)
	case $#:${1-}:${2-}${3-} in
	3:"$run":*[!0-9]*) echo 0 ;;
	3:"$run":*) if [ $((now - $3)) -le $window ]; then echo "$2"; else echo 0; fi ;;
	*) echo 0 ;;
	esac
}

count_crash() { store guard.crashes "$run $(($(crashes) + 1)) $now"; }

# hold keeps automatic updates from installing the current version again.
hold() {
	{ echo "$current" >guard.held && flush guard.held && mv -f guard.held held; } || rm -f guard.held
}

flush() { sync "$1" 2>/dev/null || sync; }

# go_back CAUSE exchanges the current and the previous version, if the previous one is
# intact and can run on this host. One rename decides, and it needs no free space.
go_back() {
	[ -n "$previous" ] && [ "$previous" != "$current" ] || return
	[ "$(condition "$previous")" = intact ] || return
	"versions/$previous/agentd" version </dev/null >/dev/null 2>&1 || return
	[ "$1" = damaged ] || hold
	store guard.return "$(printf '%s %.12s %.12s' "$1" "${current:-none}" "$previous")"
	mv -fT previous current 2>/dev/null || mv -fh previous current || return
	[ -z "$current" ] || ln -s "versions/$current" previous
	rm -f guard.crashes
	flush .
	say "$(printf 'returned to the previous version: cause=%s left=%.12s runs=%.12s' "$1" "$current" "$previous")"
	run=$(printf '%.8s-%.12s' "$boot" "$previous")
}

starting() {
	# Every version refuses a directory that other accounts can open.
	case $(ls -ld .) in d???------*) ;; *) return ;; esac
	# Without a call of "ended", only this mark shows that the last run did not end well.
	if [ "$(readlink guard.started)" = "$run" ]; then count_crash; fi
	case $(readlink guard.return) in "crashed $(printf %.12s "$previous") "*) limit=$limit_again ;; esac
	if [ "$(condition "$current")" = damaged ]; then
		go_back damaged
	elif [ "$(crashes)" -ge $limit ]; then
		go_back crashed
	fi
	store guard.started "$run"
}

# ended STATUS [RESULT] takes an exit code or the name of a signal, and systemd's result.
ended() {
	rm -f guard.started
	case ${2-}:${1-} in
	timeout:?* | watchdog:*) count_crash ;;
	*:0) rm -f guard.crashes ;;
	*: | *:9) ;;                                   # it never ran, or another agentd is running
	*:KILL | *:137) ;;                             # a person, or the kernel for lack of memory
	*:TERM | *:143 | *:INT | *:130 | *:HUP | *:129) ;; # a stop
	*) count_crash ;;
	esac
}

case ${1-} in
starting) starting ;;
ended) ended "${2-}" "${3-}" ;;
esac
exit 0
