// Package localhost implements sdk.Host for the machine and account that the
// program runs on. agentd-probes uses it for probes, and the conformance tests use
// it to test plugins on a real machine.
//
// The package must not know which plugin uses it.
package localhost

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"os/user"
	"path"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/core/system/diskspace"
	"fleet.example/fleet/plugins/sdk"
)

// Host implements sdk.Host for this machine. The Facts method returns HostFacts. FakeRoot and PathEnvOverride are for tests that
// simulate a small machine in a directory: FakeRoot is prepended to every path, and PathEnvOverride replaces PATH.
type Host struct {
	HostFacts       sdk.Facts
	FakeRoot        string
	PathEnvOverride string
	OnProgress      func(message string) // shows progress messages; if it is nil, they are discarded
}

// GatherFacts collects the facts about this machine and account.
func GatherFacts() (sdk.Facts, error) {
	f := sdk.Facts{
		OS: runtime.GOOS, Arch: runtime.GOARCH, OSRelease: readOSRelease(), UID: uint32(os.Geteuid()),
		Privilege: sdk.PrivilegeNone, Phase: sdk.PhaseResident,
	}

	u, err := user.Current()
	if err != nil { // the account is not in /etc/passwd, and USER or HOME is not set
		if u = (&user.User{Username: accountName(), HomeDir: os.Getenv("HOME")}); u.HomeDir == "" {
			return f, errors.New("cannot find the account's home directory: HOME is not set")
		}
	}

	f.User, f.Home = u.Username, u.HomeDir
	if f.UID == 0 {
		f.Privilege = sdk.PrivilegeRoot
	}

	if b, err := os.ReadFile("/proc/1/comm"); err == nil {
		f.Init = strings.TrimSpace(string(b))
	} else if _, err := os.Stat("/run/systemd/system"); err == nil { // fallback if hidepid hides process 1; see sd_booted(3)
		f.Init = "systemd"
	} else if f.OS == "darwin" {
		f.Init = "launchd"
	}

	return f, nil
}

// accountName gets the account's name from id(1), which also knows directory services such as LDAP. If the
// account has no name, accountName returns the user ID.
func accountName() string {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	out, _ := exec.CommandContext(ctx, "id", "-un").Output()
	return cmp.Or(strings.TrimSpace(string(out)), strconv.Itoa(os.Geteuid()))
}

func readOSRelease() map[string]string {
	for _, p := range []string{"/etc/os-release", "/usr/lib/os-release"} {
		if b, err := os.ReadFile(p); err == nil {
			return parseOSRelease(string(b))
		}
	}
	return nil
}

// parseOSRelease parses the content of os-release(5).
func parseOSRelease(text string) map[string]string {
	m := map[string]string{}
	for line := range strings.Lines(text) {
		k, v, ok := strings.Cut(strings.TrimSpace(line), "=")
		if !ok || k == "" || strings.HasPrefix(k, "#") {
			continue
		}
		if isQuoted(v) {
			v = v[1 : len(v)-1]
		}
		m[k] = strings.NewReplacer(`\"`, `"`, `\$`, `$`, "\\`", "`", `\\`, `\`).Replace(v)
	}

	return m
}

func isQuoted(s string) bool {
	if len(s) < 2 || s[0] != s[len(s)-1] {
		return false
	}
	return s[0] == '"' || s[0] == '\''
}

func (h *Host) rootedPath(p string) string { return path.Join(h.FakeRoot, p) }

// Facts returns the field HostFacts.
func (h *Host) Facts(context.Context) (sdk.Facts, error) { return h.HostFacts, nil }

// Statfs describes the file system that contains p. If p does not exist, Statfs uses the nearest existing parent
// directory.
func (h *Host) Statfs(_ context.Context, p string) (sdk.FSStat, error) {
	for {
		d, err := diskspace.Of(h.rootedPath(p))
		if err == nil {
			return sdk.FSStat{
				BytesTotal: uint64(d.TotalBytes), BytesFree: uint64(d.FreeBytes),
				FilesTotal: uint64(d.TotalInodes), FilesFree: uint64(d.FreeInodes), ReadOnly: d.ReadOnly,
			}, nil
		}
		if !errors.Is(err, unix.ENOENT) || p == "/" {
			return sdk.FSStat{}, &fs.PathError{Op: "statfs", Path: p, Err: err}
		}
		p = path.Dir(p)
	}
}

// Run runs a program in its own process group, and kills the group when the context
// ends.
func (h *Host) Run(ctx context.Context, c sdk.Command) (sdk.Result, error) {
	if c.AsRoot && os.Geteuid() != 0 {
		return sdk.Result{}, fmt.Errorf("%w: the account is not root", sdk.ErrDenied)
	}

	limit := sdk.ClampRead(c.Limit)
	program, err := h.lookPath(c.Argv[0])
	if err != nil {
		return sdk.Result{}, err
	}

	cmd := exec.CommandContext(ctx, program, c.Argv[1:]...)
	cmd.Args[0] = c.Argv[0]
	cmd.Dir = h.HostFacts.Home
	if h.FakeRoot != "" {
		cmd.Dir = h.FakeRoot
	}

	cmd.Env = h.MinimalEnv()
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = 2 * time.Second
	if len(c.Stdin) > 0 {
		cmd.Stdin = bytes.NewReader(c.Stdin)
	}

	stdout, stderr := &cappedBuffer{maxBytes: limit}, &cappedBuffer{maxBytes: limit}
	cmd.Stdout, cmd.Stderr = stdout, stderr
	err = cmd.Run()
	if ctx.Err() != nil {
		return sdk.Result{}, fmt.Errorf("%s did not finish in time: %w", c.Argv[0], ctx.Err())
	}

	r := sdk.Result{Stdout: stdout.b, Stderr: stderr.b, Truncated: stdout.truncated || stderr.truncated}
	var exit *exec.ExitError
	switch {
	case err == nil, errors.Is(err, exec.ErrWaitDelay): // the program has exited, but a child process keeps the pipes open
		return r, nil
	case errors.As(err, &exit):
		r.Exit = exit.ExitCode()
		if ws, ok := exit.Sys().(syscall.WaitStatus); ok && ws.Signaled() {
			r.Exit = 128 + int(ws.Signal())
		}
		return r, nil
	}

	return sdk.Result{}, fmt.Errorf("cannot run %s: %w", c.Argv[0], err)
}

func (h *Host) lookPath(name string) (string, error) {
	if h.PathEnvOverride == "" || strings.Contains(name, "/") {
		p, err := exec.LookPath(name)
		if err != nil {
			return "", fmt.Errorf("no program %s: %w", name, fs.ErrNotExist)
		}
		return p, nil
	}

	for dir := range strings.SplitSeq(h.PathEnvOverride, ":") {
		p := path.Join(dir, name)
		if st, err := os.Stat(p); err == nil && st.Mode().IsRegular() && st.Mode().Perm()&0o111 != 0 {
			return p, nil
		}
	}

	return "", fmt.Errorf("no program %s: %w", name, fs.ErrNotExist)
}

// MinimalEnv returns a minimal environment, with this process's PATH and LC_ALL=C.
func (h *Host) MinimalEnv() []string {
	env := []string{"HOME=" + h.HostFacts.Home, "USER=" + h.HostFacts.User, "LOGNAME=" + h.HostFacts.User, "LC_ALL=C"}
	p := h.PathEnvOverride
	if p == "" {
		p = os.Getenv("PATH")
	}
	return append(env, "PATH="+p)
}

// ReadFile reads the beginning of a file. It refuses devices and pipes, because
// a read from one can block forever.
func (h *Host) ReadFile(_ context.Context, p string, limit int) ([]byte, bool, error) {
	limit = sdk.ClampRead(limit)
	f, err := os.OpenFile(h.rootedPath(p), os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, false, err
	}
	defer f.Close()

	if st, err := f.Stat(); err != nil || !st.Mode().IsRegular() {
		return nil, false, errors.Join(err, fmt.Errorf("%s is not a regular file", p))
	}

	b, err := io.ReadAll(io.LimitReader(f, int64(limit)+1))
	if err != nil {
		return nil, false, err
	}
	if len(b) > limit {
		return b[:limit], true, nil
	}

	return b, false, nil
}

// Stat describes a file.
func (h *Host) Stat(_ context.Context, p string) (sdk.FileInfo, error) {
	st, err := os.Lstat(h.rootedPath(p))
	if err != nil {
		return sdk.FileInfo{}, err
	}
	i := sdk.FileInfo{Mode: st.Mode(), Size: st.Size(), Modified: st.ModTime()}
	if sys, ok := st.Sys().(*syscall.Stat_t); ok {
		i.UID = sys.Uid
	}
	return i, nil
}

// Progress passes the message to OnProgress.
func (h *Host) Progress(_ context.Context, message string) {
	if h.OnProgress != nil {
		h.OnProgress(message)
	}
}

// cappedBuffer is a writer that keeps only the first maxBytes bytes.
type cappedBuffer struct {
	b         []byte
	maxBytes  int
	truncated bool
}

func (c *cappedBuffer) Write(p []byte) (int, error) {
	n := len(p)
	if remaining := c.maxBytes - len(c.b); n > remaining {
		c.truncated = true
		p = p[:remaining]
	}
	c.b = append(c.b, p...)
	return n, nil
}
