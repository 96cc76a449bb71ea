# shellcheck shell=sh
# Removes one lab: processes, mounts, network, cgroups and files. The arguments are the lab's
# directory and its token. It is safe to run this script several times, late or concurrently,
# as doc.go explains.
dir=$1
token=$2
PATH=$PATH:/usr/sbin:/sbin

exec 2>/dev/null
# Without "command", a missing directory would end the shell with an error.
command exec 9<"$dir" || exit 0
flock -w 60 9 || { echo "cannot lock $dir"; exit 1; }
[ "$(cat "$dir/token" 2>/dev/null)" = "$token" ] || exit 0
name=fleetlab-${dir##*/}

# Prints the lab's cgroups, one per hierarchy.
groups() {
	awk '$3 == "cgroup" || $3 == "cgroup2" { print $2 }' /proc/mounts | while read -r mount; do
		if [ -d "$mount/$name" ]; then echo "$mount/$name"; fi
	done
}

# Runs find on all of the lab's cgroups. One process for each hierarchy would cost more than the search.
search() {
	# shellcheck disable=SC2086 # one argument for each cgroup
	dirs=$(groups) && [ -n "$dirs" ] && find $dirs "$@"
}

members() {
	search -name cgroup.procs -exec cat {} + | sort -un
}

# A frozen process dies only after it is thawed.
search -name cgroup.freeze | while read -r f; do echo 0 >"$f"; done
search -name freezer.state | while read -r f; do echo THAWED >"$f"; done

# A listed process can exit, and its ID can pass to a process outside the lab. Killing by ID is
# therefore only for machines without cgroup.kill, which needs cgroup v2 and Linux 5.14.
kill_file=$(search -maxdepth 1 -name cgroup.kill | head -n 1)

tries=0
while pids=$(members) && [ -n "$pids" ] && [ $tries -lt 100 ]; do
	if [ -n "$kill_file" ]; then
		echo 1 >"$kill_file"
	else
		# shellcheck disable=SC2086 # one argument for each process
		kill -9 $pids
	fi
	tries=$((tries + 1))
	sleep 0.05
done

mounted() {
	awk -v path="$1" '$2 == path { found = 1 } END { exit !found }' /proc/mounts
}

# A killed nspawn leaves a lock file. Its name contains the device and inode of the host's
# root, which are unique while the root is mounted.
for root in "$dir"/h*/merged; do
	lock=$(stat -c 'inode-%d:%i' "$root" 2>/dev/null) && rm -f "/run/systemd/nspawn/locks/$lock"
done

for mount in "$dir"/h* "$dir"/*.disk "$dir"/ns/*; do
	[ -e "$mount" ] || continue
	tries=0
	while mounted "$mount"; do
		if [ $tries -ge 20 ]; then
			umount -R -l "$mount" 2>/dev/null || echo "cannot unmount $mount"
			break
		fi
		umount -R "$mount" 2>/dev/null || sleep 0.05
		tries=$((tries + 1))
	done
done

ip link del "$name" 2>/dev/null

tries=0
while left=$(groups) && [ -n "$left" ] && [ $tries -lt 100 ]; do
	search -depth -type d -exec rmdir {} +
	[ -z "$(groups)" ] && break
	tries=$((tries + 1))
	sleep 0.05
done
[ -z "$(groups)" ] || echo "cannot remove cgroup $(groups)"

rm -rf "/run/systemd/nspawn/propagate/$name"-* "/run/systemd/nspawn/unix-export/$name"-*
rmdir /run/systemd/nspawn/* /run/systemd/nspawn 2>/dev/null

rm -rf --one-file-system "$dir"
# Remove the base directory if this was the last lab, but not while another process holds its
# lock to create a lab. flock gets an open descriptor, because with a path it would create a
# file if another teardown has just removed the directory.
(exec 8<"${dir%/*}" && flock -n 8 && rmdir "${dir%/*}") 2>/dev/null
exit 0
