package relay

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/creack/pty"
)

// A kept connection must not outlast the person's right to use sudo. So the gateway begins work only if sudo has agreed
// within the last minute, and after the last change of the local rules and accounts. Work that has begun goes on, as below
// sudo itself: an administrator who has damaged sudoers needs the open shell.

const (
	sudoAnswerLifetime = time.Minute
	sudoTimeout        = 20 * time.Second
)

// sudoCheck remembers sudo's last answer about one person. It is safe for concurrent use. A nil sudoCheck allows everything.
type sudoCheck struct {
	askSudo      func() bool
	rulesVersion func() string // changes with the local rules and accounts

	mu                    sync.Mutex
	refused               bool
	askedAt               time.Time // without the monotonic clock, which stops during a suspend
	rulesVersionWhenAsked string
}

// newSudoCheck returns the check for a person who has just passed sudo. `env` has the PATH with sudo.
func newSudoCheck(user string, env []string) *sudoCheck {
	atLogin := readAccountState(user)
	ask := func() bool {
		return isAccountStillValid(atLogin, readAccountState(user), time.Now()) && sudoAllows(user, env)
	}
	return &sudoCheck{askSudo: ask, rulesVersion: sudoFilesModTimes, askedAt: time.Now().Round(0), rulesVersionWhenAsked: sudoFilesModTimes()}
}

// allows reports whether new work may begin.
func (c *sudoCheck) allows() bool {
	if c == nil {
		return true
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	version := c.rulesVersion()
	if time.Since(c.askedAt).Abs() >= sudoAnswerLifetime || version != c.rulesVersionWhenAsked {
		c.refused = !c.askSudo()
		c.askedAt = time.Now().Round(0)
		c.rulesVersionWhenAsked = version
	}

	return !c.refused
}

// isStillRefused is like !allows(), but asks sudo only after a refusal. It is for streams that are opened in advance.
func (c *sudoCheck) isStillRefused() bool {
	if c == nil {
		return false
	}
	c.mu.Lock()
	refused := c.refused
	c.mu.Unlock()
	return refused && !c.allows()
}

func sudoFilesModTimes() string {
	var version strings.Builder
	for _, path := range []string{"/etc/sudoers", "/etc/sudoers.d", "/etc/group", "/etc/shadow"} {
		if info, err := os.Stat(path); err == nil {
			fmt.Fprintln(&version, info.ModTime().UnixNano())
		}
	}
	return version.String()
}

// sudoAllows asks as root, which needs no password and raises no alarm.
func sudoAllows(user string, env []string) bool {
	ctx, cancel := context.WithTimeout(context.Background(), sudoTimeout)
	defer cancel()

	cmd := exec.CommandContext(ctx, "/usr/bin/env", "sudo", "-n", "-l", "-U", user, "-u", "root", "--", "/bin/sh")
	cmd.Env = env

	// requiretty can apply to root, although the person is exempt.
	if master, terminal, err := pty.Open(); err == nil {
		defer master.Close()
		defer terminal.Close()
		cmd.Stdin = terminal
		cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	}

	return cmd.Run() == nil
}

// accountState has what PAM would refuse a login for. sudo -l does not ask PAM.
type accountState struct {
	passwordLocked bool
	expires        time.Time // zero for never
}

// isAccountStillValid reports whether nobody has ended the account. The password of an account with only keys is locked
// from the start.
func isAccountStillValid(atLogin, current accountState, now time.Time) bool {
	lockedSince := current.passwordLocked && !atLogin.passwordLocked
	expired := !current.expires.IsZero() && !now.Before(current.expires)
	return !lockedSince && !expired
}

// readAccountState returns the zero state for an account that is not local.
func readAccountState(user string) accountState {
	shadow, _ := os.ReadFile("/etc/shadow")
	defer clear(shadow)
	return parseShadow(shadow, user)
}

// parseShadow reads the format of shadow(5).
func parseShadow(shadow []byte, user string) (state accountState) {
	for line := range bytes.Lines(shadow) {
		fields := bytes.Split(line, []byte(":"))
		if len(fields) < 8 || string(fields[0]) != user {
			continue
		}
		state.passwordLocked = bytes.HasPrefix(fields[1], []byte("!"))
		if days, err := strconv.ParseUint(string(fields[7]), 10, 31); err == nil {
			state.expires = time.Unix(int64(days)*24*60*60, 0)
		}
		break
	}

	return state
}
