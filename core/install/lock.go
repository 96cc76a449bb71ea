package install

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/wire"
)

// lockScript creates the lock file $1/install.lock. The holder is the process with the PID $2, or by default
// the shell that runs the script. Because PIDs are reused, the file also records the boot ID and the holder's
// start time. A zombie is treated as dead, because in many containers process 1 does not reap its children.
//
// A stale lock is never simply removed, because another shell may have replaced it in the meantime. Instead,
// the competing shells try to create a hard link that is named after the dead holder. The one that succeeds
// replaces the lock and removes the link. A slow competitor could then create the same link again, so the
// winner always rereads the lock first, and starts over if the lock has changed.
//
// If the holder's connection was cut, sshd notices only when it tries to send data. A shell that finds the
// lock taken therefore writes an empty line to the holder's standard error. On a dead connection, this
// triggers a TCP reset, which ends the holder. If a router drops the packets instead, TCP gives up after about 15
// minutes. This works only on Linux.
//
// The exit status is 90 if a live process holds the lock, and 92 if the lock is free but the disk has no room
// for it.
const lockScript = `
umask 077
started() {
  if [ -r /proc/self/stat ]; then
    s=$(cat "/proc/$1/stat" 2>/dev/null) || return 1
    set -- ${s##*\) }
    [ "$1" != Z ] && [ "$1" != X ] || return 1
    shift 19
    echo "$1"
  else
    LC_ALL=C ps -o lstart= -p "$1" 2>/dev/null | tr -s ' ' _ | grep .
  fi
}
says() { cat "$1" 2>/dev/null && echo .; }
lives() { [ "$2" = "$boot" ] && now=$(started "$1") && [ "${3:-$now}" = "$now" ]; }
l=$1/install.lock
boot=$(cat /proc/sys/kernel/random/boot_id 2>/dev/null || echo boot)
me=$(echo "${2:-$$}" "$boot" $(started "${2:-$$}"))
t=$l.$$
trap 'rm -f "$t"' EXIT
if ! echo "$me" > "$t"; then
  [ -w "$1" ] || exit 1
  set -- $(cat "$l" 2>/dev/null)
  [ "$*" = "$me" ] && exit 0
  lives "$@" && exit 90
  exit 92
fi
at=$l
for try in 1 2 3 4 5 6 7 8 9; do
  if ln "$t" "$at" 2>/dev/null; then
    [ "$at" = "$l" ] && exit 0
    if [ "$(says "$l")" = "$first" ]; then
      mv -f "$t" "$l" || exit 1
      rm -f "$l".after.*
      exit 0
    fi
    rm -f "$at"
    at=$l
    continue
  fi
  held=$(says "$at")
  [ "$at" = "$l" ] && first=$held
  [ -n "$held" ] || { at=$l; continue; }
  set -- ${held%.}
  [ "$*" = "$me" ] && exit 0
  if lives "$@"; then
    [ -p "/proc/$1/fd/2" ] && (echo >>"/proc/$1/fd/2") 2>/dev/null
    exit 90
  fi
  at=$l.after.$1.$2.$3
done
exit 91`

// lock prevents concurrent installs. The connection's long-lived shell holds the lock, so closing the
// connection releases it. For Local, this process holds the lock until it exits.
func (r *run) lock(ctx context.Context) error {
	args := []string{r.dirs.Data}
	if r.lockOwner != 0 {
		args = append(args, fmt.Sprint(r.lockOwner))
	}
	res, err := r.remote.Script(ctx, ssh.Script{Args: args, Body: lockScript})
	switch {
	case err != nil:
		return err
	// Exit status 92 normally means a full disk. But the script also exits with 92 if a disk error has made the file
	// system read-only while `test -w` still succeeds. The next case reports that error.
	case res.Exit == 90, res.Exit == 92 && !strings.Contains(res.Stderr, "Read-only file system"):
		return locked(fmt.Sprint(res.Exit))
	case res.Exit != 0:
		return fmt.Errorf("cannot lock the data directory on the machine: %w", res.Err())
	}
	return nil
}

// lockInOwnShell is like lock, but takes the lock with a separate shell. Use it when the connection will
// outlive the operation that needs the lock. release() ends the shell, and with it the lock.
func (r *run) lockInOwnShell(ctx context.Context) (release func(), err error) {
	s, err := r.conn.Stream(ctx, ssh.Script{Args: []string{r.dirs.Data}, Body: "(" + lockScript + `
)
r=$?
echo "$r"
[ "$r" = 0 ] || exit 1
cat >/dev/null
rm -f "$1/install.lock"`})
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(ctx, func() { s.Close() })
	defer stop()
	line, err := bufio.NewReaderSize(io.LimitReader(s, 256), 256).ReadString('\n')
	if err != nil {
		s.Close()
		return nil, fmt.Errorf("cannot lock the data directory on the machine: %w", cmp.Or(ctx.Err(), err))
	}
	if err := locked(strings.TrimSpace(line)); err != nil {
		s.Close()
		return nil, err
	}
	return func() {
		if h, ok := s.(interface{ CloseWrite() error }); ok {
			h.CloseWrite()
			// The shell should now remove the lock and exit. If the shell hangs, close its session. The next
			// install then takes over the stale lock.
			time.AfterFunc(releaseIn, func() { s.Close() })
			return
		}
		s.Close()
	}, nil
}

// releaseIn is how long the installer waits for the shell to release the lock.
const releaseIn = 5 * time.Second

func locked(exit string) error {
	switch exit {
	case "0":
		return nil
	case "90":
		return fault.New(fault.Refused, "install_running", "another install for this account is running on the machine").
			WithHint("wait for it to end, then run this again. If that install has lost its connection, end its shell on the machine: the process ID is the first word of install.lock in the agent's data directory")
	case "92":
		return fault.New(fault.Failure, wire.CodeDiskFull, "cannot lock the data directory on the machine: the disk is full, or the account is over its quota").
			WithHint("delete files on the machine, then run this again")
	}
	return fmt.Errorf("cannot lock the data directory on the machine: exit status %s", exit)
}

// lockTimeout is how long to wait for another install to release the lock.
const lockTimeout = 2 * time.Minute

// waitForLock takes the lock, waiting up to lockTimeout for another install to finish. The following steps
// then see that install's changes.
func (r *run) waitForLock(ctx context.Context) (err error) {
	for end, said := time.Now().Add(lockTimeout), false; ; said = true {
		if r.borrowed {
			r.unlock, err = r.lockInOwnShell(ctx)
		} else {
			err = r.lock(ctx)
		}
		if err != nil && r.removes && fault.Of(err).Code == wire.CodeDiskFull {
			return nil // continue without the lock: nobody can take it on a full disk, and an uninstall frees space
		}
		if err == nil || fault.Of(err).Code != "install_running" || time.Now().After(end) {
			return err
		}
		if !said {
			r.Notice("connect: waiting for another install for this account on the machine")
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(time.Second):
		}
	}
}
