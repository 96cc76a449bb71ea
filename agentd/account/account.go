// Package account finds the account that agentd runs as, with its name, home directory and shell.
// It also builds the environment of a new session, but does not know how sessions start.
package account

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// Account is an entry of the account database.
type Account struct {
	Name  string
	UID   int
	Home  string
	Shell string
}

// Lookup finds the account that this process runs as in /etc/passwd, or else with getent, which also covers directory services
// such as LDAP. ctx must have a deadline.
func Lookup(ctx context.Context) (a Account, found bool) {
	uid := os.Getuid()
	if f, err := os.Open("/etc/passwd"); err == nil {
		a, found = parsePasswd(f, uid)
		f.Close()
		if found {
			return a, true
		}
	}

	out, _ := exec.CommandContext(ctx, "getent", "passwd", strconv.Itoa(uid)).Output()
	return parsePasswd(bytes.NewReader(out), uid)
}

// Current is like Lookup, but falls back on the environment. In that case, on macOS, it gets the shell from dscl.
func Current(ctx context.Context) Account {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()

	if a, found := Lookup(ctx); found {
		return a
	}

	uid := os.Getuid()
	a := Account{Name: os.Getenv("USER"), UID: uid, Home: os.Getenv("HOME"), Shell: os.Getenv("SHELL")}
	if a.Name == "" {
		a.Name = os.Getenv("LOGNAME")
	}

	if runtime.GOOS == "darwin" && a.Name != "" {
		out, err := exec.CommandContext(ctx, "dscl", ".", "-read", "/Users/"+a.Name, "UserShell").Output()
		if _, shell, ok := strings.Cut(string(out), ":"); err == nil && ok {
			a.Shell = strings.TrimSpace(shell)
		}
	}

	if a.Name == "" {
		a.Name = strconv.Itoa(uid)
	}
	if a.Home == "" {
		a.Home = "/"
	}
	if a.Shell == "" {
		a.Shell = "/bin/sh"
	}

	return a
}

// parsePasswd reads lines in passwd(5) format and returns the account with the given uid.
func parsePasswd(r io.Reader, uid int) (Account, bool) {
	sc := bufio.NewScanner(r)
	for sc.Scan() {
		f := strings.Split(sc.Text(), ":")
		if len(f) < 7 || f[2] != strconv.Itoa(uid) {
			continue
		}

		a := Account{Name: f[0], UID: uid, Home: f[5], Shell: f[6]}
		if a.Home == "" {
			a.Home = "/"
		}
		if a.Shell == "" {
			a.Shell = "/bin/sh"
		}

		return a, true
	}

	return Account{}, false
}

// ExpandHome replaces a leading ~ with the home directory, as a shell does.
func (a Account) ExpandHome(path string) string {
	if rest, ok := strings.CutPrefix(path, "~"); ok && (rest == "" || rest[0] == '/') {
		return a.Home + rest
	}
	return path
}

// passthroughEnvVars lists variables that are copied from agentd's environment to a session.
var passthroughEnvVars = []string{"LANG", "LANGUAGE", "LC_ALL", "LC_CTYPE", "LC_MESSAGES", "LC_TIME", "LC_NUMERIC", "LC_COLLATE", "TZ"}

const defaultPath = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

// SessionEnviron returns the environment of a new session, before the variables that the client requested are added.
// It resembles the environment of a new login. Only PATH, TMPDIR and the variables in passthroughEnvVars are copied
// from agentd's own environment.
func (a Account) SessionEnviron(getenv func(string) string) []string {
	path := getenv("PATH")
	if path == "" {
		path = defaultPath
	}

	env := []string{"HOME=" + a.Home, "USER=" + a.Name, "LOGNAME=" + a.Name, "SHELL=" + a.Shell, "PATH=" + path}
	for _, k := range passthroughEnvVars {
		if v := getenv(k); v != "" {
			env = append(env, k+"="+v)
		}
	}

	if getenv("LANG") == "" && getenv("LC_ALL") == "" && runtime.GOOS != "darwin" {
		env = append(env, "LANG=C.UTF-8")
	}
	if dir := getenv("TMPDIR"); dir != "" && isUsableTempDir(dir) {
		env = append(env, "TMPDIR="+dir)
	}

	// systemctl --user and D-Bus need these variables. A system-scope service does not get them
	// from systemd.
	if runtime.GOOS == "linux" {
		dir := "/run/user/" + strconv.Itoa(a.UID)
		if isOwnedBy(dir, a.UID) {
			env = append(env, "XDG_RUNTIME_DIR="+dir)
			if isOwnedBy(dir+"/bus", a.UID) {
				env = append(env, "DBUS_SESSION_BUS_ADDRESS=unix:path="+dir+"/bus")
			}
		}
	}

	return env
}

// isUsableTempDir reports whether dir is a writable directory that a session can use as TMPDIR. The service's
// private temporary directory is not usable, because systemd removes it when the service stops.
func isUsableTempDir(dir string) bool {
	st, err := os.Stat(dir)
	if err != nil || !st.IsDir() {
		return false
	}
	isWritable := st.Mode().Perm()&0o200 != 0
	return isWritable && !strings.Contains(dir, "systemd-private-")
}

func isOwnedBy(path string, uid int) bool {
	st, err := os.Lstat(path)
	if err != nil {
		return false
	}
	sys, ok := st.Sys().(*syscall.Stat_t)
	return ok && int(sys.Uid) == uid
}
