// Package hostshutdown tells whether the machine is shutting down, or will soon. An order that started then would be
// killed in the middle, and would never run again.
//
// A command that requests a shutdown leaves a trace before it returns, and this package never caches an answer. The
// order behind a reboot therefore always sees one of these:
//
//   - logind's file of a scheduled shutdown (shutdown -r +1);
//   - logind's property PreparingForShutdown, which is true while programs delay the shutdown with inhibitor locks;
//   - systemd's state "stopping", which begins when the job is queued.
//
// A shutdown passes through them in this sequence, so they are read in this sequence. Without systemd there are only
// the files that sysvinit, OpenRC and macOS write. Nothing announces a shutdown that a timer or a background process
// will request later.
//
// The package knows nothing about orders or sessions.
package hostshutdown

import (
	"context"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
)

// PendingWindow is how close a scheduled shutdown must be to count. It covers a reboot that is delayed by some minutes so that
// its order can report, and leaves the day free for work if a shutdown is scheduled for the night.
const PendingWindow = 15 * time.Minute

const (
	commandTimeout = 2 * time.Second
	maxFile        = 4 << 10
)

// IsPending reports whether the machine is shutting down, or has a shutdown scheduled within PendingWindow. Under systemd it runs
// two short programs. If they give no answer, no shutdown is assumed, so that a broken D-Bus does not hold all orders.
func IsPending(now time.Time) bool { return thisSystem().isShutdownPending(now) }

// IsUnderway reports whether the machine is shutting down.
func IsUnderway(now time.Time) bool { return thisSystem().isShutdownUnderway(now) }

// system is the source of the facts.
type system struct {
	fsRoot        string                      // the root of the file system
	commandOutput func(argv ...string) string // runs a program and returns its output
}

func thisSystem() system { return system{fsRoot: "/", commandOutput: commandOutput} }

func (s system) isShutdownPending(now time.Time) bool {
	at, scheduled := parseScheduledShutdown(s.readFile("run/systemd/shutdown/scheduled"))
	if scheduled && at.Sub(now).Abs() <= PendingWindow { // a time long past is left from a shutdown that failed
		return true
	}
	return s.isShutdownUnderway(now)
}

func (s system) isShutdownUnderway(now time.Time) bool {
	if !s.hasSystemd() {
		return s.isUnderwayWithoutSystemd(now)
	}

	preparing := s.commandOutput("busctl", "--auto-start=no", "call", "org.freedesktop.login1", "/org/freedesktop/login1",
		"org.freedesktop.DBus.Properties", "Get", "ss", "org.freedesktop.login1.Manager", "PreparingForShutdown")
	if preparing == "v b true" {
		return true
	}

	state := s.commandOutput("systemctl", "is-system-running")
	if state == timedOutOutput { // systemd is busiest while it stops its units
		state = s.commandOutput("systemctl", "is-system-running")
	}

	return state == "stopping"
}

func (s system) isUnderwayWithoutSystemd(now time.Time) bool {
	if level := s.readFile("run/openrc/softlevel"); level == "shutdown" || level == "reboot" {
		return true
	}
	// shutdown(8) forbids logins for the last five minutes. An older file is an administrator's and means no shutdown.
	for _, name := range []string{"run/nologin", "var/run/nologin", "etc/nologin"} {
		if st, err := os.Stat(filepath.Join(s.fsRoot, name)); err == nil && st.ModTime().Sub(now).Abs() <= PendingWindow {
			return true
		}
	}
	level := s.runLevel()
	return level == "0" || level == "6"
}

// IsRebooting reports whether the machine is shutting down in order to boot again. It is false if the system does not say.
func IsRebooting() bool { return thisSystem().isRebooting() }

func (s system) isRebooting() bool {
	if s.hasSystemd() {
		jobs := s.commandOutput("systemctl", "list-jobs", "--no-legend", "reboot.target", "kexec.target", "soft-reboot.target")
		return strings.Contains(jobs, ".target")
	}
	return s.isOpenRCRebooting() || s.runLevel() == "6"
}

// isOpenRCRebooting reports whether OpenRC is stopping the services for a reboot. It records the level "shutdown" for a reboot
// too, so only its command line tells the two apart.
func (s system) isOpenRCRebooting() bool {
	if level := s.readFile("run/openrc/softlevel"); level != "shutdown" {
		return level == "reboot"
	}
	processes, _ := fs.Glob(os.DirFS(s.fsRoot), "proc/[0-9]*") // the pattern is valid
	return slices.ContainsFunc(processes, func(dir string) bool {
		argv := strings.Split(s.readFile(dir+"/cmdline"), "\x00")
		return filepath.Base(argv[0]) == "openrc" && slices.Contains(argv[1:], "reboot")
	})
}

// runLevel returns the current run level, or "" without sysvinit.
func (s system) runLevel() string {
	if !s.fileExists("run/initctl") {
		return ""
	}
	_, current, _ := strings.Cut(s.commandOutput(filepath.Join(s.fsRoot, "sbin/runlevel")), " ")
	return current
}

// parseScheduledShutdown returns the time in logind's file of a scheduled shutdown. A dry run (shutdown -k) does not count.
func parseScheduledShutdown(text string) (at time.Time, scheduled bool) {
	for line := range strings.Lines(text) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		if name == "MODE" && strings.HasPrefix(value, "dry-") {
			return time.Time{}, false
		}
		if micros, err := strconv.ParseInt(value, 10, 64); err == nil && name == "USEC" {
			at, scheduled = time.UnixMicro(micros), true
		}
	}
	return at, scheduled
}

// hasSystemd is sd_booted(3).
func (s system) hasSystemd() bool { return s.fileExists("run/systemd/system") }

func (s system) fileExists(name string) bool {
	_, err := os.Stat(filepath.Join(s.fsRoot, name))
	return err == nil
}

// readFile returns the beginning of a file, or "" if it cannot be read.
func (s system) readFile(name string) string {
	f, err := os.Open(filepath.Join(s.fsRoot, name))
	if err != nil {
		return ""
	}
	defer f.Close()
	b, _ := io.ReadAll(io.LimitReader(f, maxFile))
	return strings.TrimSpace(string(b))
}

// timedOutOutput takes the place of the output of a program that has not ended within commandTimeout.
const timedOutOutput = "(timed out)"

// commandOutput returns what a program prints, or timedOutOutput. It ignores the exit code, because systemctl fails in
// every state but one.
func commandOutput(argv ...string) string {
	ctx, cancel := context.WithTimeout(context.Background(), commandTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Env = []string{} // with agentd's NOTIFY_SOCKET, these programs would report their exit to the service manager
	cmd.WaitDelay = time.Second
	out, err := cmd.Output()
	if err != nil && ctx.Err() != nil {
		return timedOutOutput
	}
	return strings.TrimSpace(string(out))
}
