// Package lock is the lock of an agent's data directory. An install, an update, a rollback, an uninstall and an
// enrollment all take it, so that only one of them changes the installation at a time.
//
// The lock is a shell script, because an install takes it over SSH before any program of fleet is on the machine.
// The lock file names its holder, and is free as soon as that process has ended. Released programs read the
// same file, so its name and its content must not change.
//
// The package must not know SSH or plugins, because agentd imports it.
package lock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

// File is the name of the lock file in the data directory.
const File = "install.lock"

// CodeHeld is the code of the error for a lock that a live process holds.
const CodeHeld = "install_running"

// Script creates the lock file $1/install.lock. The holder is the process with the PID $2, or by default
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
// minutes. This works only on Linux. fleet-plugins gets no such line, because it outlives its connection on purpose,
// and its standard error may be the output of an order.
//
// The exit status is 90 if a live process holds the lock, and 92 if the lock is free but the disk has no room
// for it.
const Script = `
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
    [ -p "/proc/$1/fd/2" ] && ! grep -qsx fleet-plugins "/proc/$1/comm" && (echo >>"/proc/$1/fd/2") 2>/dev/null
    exit 90
  fi
  at=$l.after.$1.$2.$3
done
exit 91`

// ScriptError converts the exit status and the standard error of Script to an error. It returns nil if the lock was
// taken.
func ScriptError(exit int, stderr string) error {
	switch {
	case exit == 0:
		return nil
	case exit == 90:
		return fault.New(fault.Refused, CodeHeld, "another install is already running for this account on the machine").
			WithHint("wait for the other install (or agentd enroll) to finish, then try again. If it lost its connection, kill its shell on the machine: the process ID is the first word of install.lock in the agent's data directory")
	// Exit status 92 normally means a full disk. But the script also exits with 92 if a disk error has made the file
	// system read-only while `test -w` still succeeds.
	case exit == 92 && !strings.Contains(stderr, "Read-only file system"):
		return fault.New(fault.Failure, wire.CodeDiskFull, "cannot lock the data directory on the machine: the disk is full, or the account is over its quota").
			WithHint("free some disk space on the machine, then try again")
	}

	stderr = strings.TrimSpace(stderr)
	lastLine := strings.TrimSpace(stderr[strings.LastIndexByte(stderr, '\n')+1:])
	return fmt.Errorf("cannot lock the data directory on the machine: %s", cmp.Or(lastLine, "exit status "+strconv.Itoa(exit)))
}

// scriptTimeout limits one run of Script on this machine.
const scriptTimeout = 2 * time.Minute

// Try takes the lock of a data directory on this machine, without waiting. This process holds the lock until it
// exits or calls Release.
func Try(ctx context.Context, data string) error {
	ctx, cancel := context.WithTimeout(ctx, scriptTimeout)
	defer cancel()

	var stderr strings.Builder
	// The trap makes a cancelled script remove its temporary file.
	cmd := exec.CommandContext(ctx, "/bin/sh", "-c", "trap 'exit 143' TERM"+Script, "sh", data, strconv.Itoa(os.Getpid()))
	cmd.Stderr = &stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // signals from the terminal must not reach the script
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM) }
	cmd.WaitDelay = 5 * time.Second
	err := cmd.Run()

	var exit *exec.ExitError
	switch {
	case err == nil:
		return nil
	case ctx.Err() == nil && errors.As(err, &exit):
		return ScriptError(exit.ExitCode(), stderr.String())
	}

	return fmt.Errorf("cannot lock the data directory on the machine: %w", cmp.Or(ctx.Err(), err))
}

// Release frees the lock that Try took. Only the holder may call it.
func Release(data string) error { return os.Remove(filepath.Join(data, File)) }

// waitTimeout is how long RetryWhileHeld waits for the holder to release the lock.
const waitTimeout = 2 * time.Minute

// RetryWhileHeld calls try() every second while another process holds the lock, for up to two minutes. It calls onWait()
// once, before the first delay.
func RetryWhileHeld(ctx context.Context, try func() error, onWait func()) error {
	end := time.Now().Add(waitTimeout)
	for attempt := 1; ; attempt++ {
		err := try()
		if err == nil || fault.Of(err).Code != CodeHeld || time.Now().After(end) {
			return err
		}
		if attempt == 1 {
			onWait()
		}

		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(time.Second):
		}
	}
}
