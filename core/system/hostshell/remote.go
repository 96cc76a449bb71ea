package hostshell

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strconv"
	"strings"
	"time"

	"fleet.example/fleet/core/plugin/localhost"
	"fleet.example/fleet/plugins/sdk"
)

// PluginHost gives a plugin access to one account on one machine. It implements sdk.Host.
type PluginHost struct {
	runner Runner
	facts  *Facts

	// Set these fields before a plugin gets the PluginHost.
	Phase          sdk.Phase
	Scope          sdk.Scope
	ServiceManager string
	DataDir        string
	AllowsCommand  func(argv []string) bool // reports whether the plugin declared the command; used in PhaseUnconfirmed
	OnProgress     func(message string)     // receives the messages passed to Progress; can be nil
}

// NewPluginHost returns a PluginHost that runs its scripts through conn.
func NewPluginHost(conn Runner, facts *Facts) *PluginHost {
	return &PluginHost{runner: conn, facts: facts, Phase: sdk.PhaseUnconfirmed}
}

// ForPlugin returns a copy of h for the plugin that d describes.
func (h *PluginHost) ForPlugin(d sdk.Description) *PluginHost {
	c := *h
	c.AllowsCommand = d.Allows
	return &c
}

// Facts implements sdk.Host.
func (h *PluginHost) Facts(context.Context) (sdk.Facts, error) {
	f := h.facts
	offset := f.ClockOffset
	out := sdk.Facts{OS: f.GOOS, Arch: f.GOARCH, OSRelease: f.OSRelease, Init: f.InitProcess, UID: uint32(f.UID),
		User: f.User, Home: f.Home, Privilege: h.privilege(), Phase: h.Phase, DataDir: h.DataDir,
		Scope: h.Scope, ServiceManager: h.ServiceManager}

	// Ignore a clock offset that is within the measurement error.
	if offset > f.RoundTrip+time.Second || -offset > f.RoundTrip+time.Second {
		out.ClockOffset = &offset
	} else {
		out.ClockOffset = new(time.Duration)
	}

	return out, nil
}

func (h *PluginHost) privilege() sdk.Privilege {
	switch {
	case h.facts.UID == 0:
		return sdk.PrivilegeRoot
	case h.facts.HasPasswordlessSudo:
		return sdk.PrivilegeSudo
	}
	return sdk.PrivilegeNone
}

// Progress implements sdk.Host.
func (h *PluginHost) Progress(_ context.Context, message string) {
	if h.OnProgress != nil {
		h.OnProgress(message)
	}
}

// Exit statuses of fleet's own scripts.
const (
	exitNotFound = 94
	exitDenied   = 95
)

func (h *PluginHost) run(ctx context.Context, s Script) (*Result, error) {
	var r *Result
	var err error
	if h.Phase == sdk.PhaseUnconfirmed {
		r, err = h.runner.RunReadOnly(ctx, s)
	} else {
		r, err = h.runner.Run(ctx, s)
	}
	if err != nil && ctx.Err() == nil {
		err = fmt.Errorf("%w: %w", sdk.ErrUnreachable, err)
	}
	return r, err
}

// wrapAsRoot changes a script so that it runs as root.
func (h *PluginHost) wrapAsRoot(s Script) (Script, error) {
	switch h.privilege() {
	case sdk.PrivilegeRoot:
		return s, nil
	case sdk.PrivilegeSudo:
		s.Args = append([]string{SignalTraps + s.Body}, s.Args...)
		s.Body = `b=$1; shift; exec sudo -n -- sh -c "$b" sh "$@"`
		return s, nil
	}
	return s, fmt.Errorf("%w: %s is not root on the machine and cannot use sudo without a password", sdk.ErrDenied, h.facts.User)
}

// Run implements sdk.Host.
func (h *PluginHost) Run(ctx context.Context, c sdk.Command) (sdk.Result, error) {
	if len(c.Argv) == 0 || c.Argv[0] == "" || len(c.Stdin) > sdk.MaxStdin {
		return sdk.Result{}, fmt.Errorf("%w: the command is empty, or its input is too long", sdk.ErrInvalid)
	}

	if h.Phase == sdk.PhaseUnconfirmed && !h.mayRunUnconfirmed(c) {
		return sdk.Result{}, fmt.Errorf(
			"%w: cannot run %q: until the host key is confirmed, a plugin may run only the commands that it has declared, without root and without input",
			sdk.ErrDenied, c.Argv)
	}

	limit := sdk.ClampRead(c.Limit)
	s := Script{
		Body: `PATH=$PATH:/usr/sbin:/sbin; command -v "$1" >/dev/null 2>&1 || exit 94; exec "$@"`,
		Args: c.Argv, InlineStdin: c.Stdin, MaxStdout: int64(limit),
	}

	if c.AsRoot {
		var err error
		if s, err = h.wrapAsRoot(s); err != nil {
			return sdk.Result{}, err
		}
	}

	r, err := h.run(ctx, s)
	if err != nil {
		return sdk.Result{}, err
	}
	if r.ExitCode == exitNotFound {
		return sdk.Result{}, fmt.Errorf("no program %s on the machine: %w", c.Argv[0], fs.ErrNotExist)
	}

	stderr := []byte(r.StderrTail)
	if len(stderr) > limit {
		stderr = stderr[:limit]
	}

	return sdk.Result{Exit: r.ExitCode, Stdout: r.Stdout, Stderr: stderr, Truncated: r.StdoutTruncated || len(r.StderrTail) > limit}, nil
}

// mayRunUnconfirmed reports whether a command may run before the host key is confirmed.
func (h *PluginHost) mayRunUnconfirmed(c sdk.Command) bool {
	if c.AsRoot || len(c.Stdin) > 0 {
		return false
	}
	return h.AllowsCommand != nil && h.AllowsCommand(c.Argv)
}

// Statfs implements sdk.Host.
func (h *PluginHost) Statfs(ctx context.Context, p string) (sdk.FSStat, error) {
	if !path.IsAbs(p) {
		return sdk.FSStat{}, fmt.Errorf("%w: %q is not absolute", sdk.ErrInvalid, p)
	}

	r, err := h.run(ctx, Script{Args: []string{p}, Body: `
LC_ALL=C; export LC_ALL
p=$1
while [ ! -e "$p" ] && [ "$p" != / ]; do p=$(dirname "$p"); done
# Names of devices and mount points may contain spaces. The numbers come before the first word that ends in %.
# macOS adds the used and free inodes after that word.
numbers() { tail -n 1 | awk -v k="$1" '{for (i = 5; i <= NF; i++) if ($i ~ /^([0-9]+%|-)$/) {
  if (k == "files" && $(i+1) ~ /^[0-9]+$/) printf "%s %.0f %s\n", k, $(i+1) + $(i+2), $(i+2); else print k, $(i-3), $(i-1)
  exit}}'; }
df -Pk "$p" | numbers bytes
df -Pi "$p" 2>/dev/null | numbers files
m=$(df -P "$p" | tail -n 1 | sed 's/^.*[0-9-]%* \(\/.*\)$/\1/; s/ /\\040/g')
[ -r /proc/mounts ] && while read -r _ at _ with _; do [ "$at" = "$m" ] && o=$with; done < /proc/mounts
case ,$o, in *,ro,*) echo ro 1 1;; esac
true`})
	if err != nil {
		return sdk.FSStat{}, err
	}

	var st sdk.FSStat
	for line := range strings.Lines(string(r.Stdout)) {
		f := strings.Fields(line)
		if len(f) != 3 {
			continue
		}

		total, _ := strconv.ParseUint(f[1], 10, 64)
		free, _ := strconv.ParseUint(f[2], 10, 64)
		switch f[0] {
		case "bytes":
			st.BytesTotal, st.BytesFree = total<<10, free<<10
		case "files":
			st.FilesTotal, st.FilesFree = total, free
		case "ro":
			st.ReadOnly = true
		}
	}

	if st.BytesTotal == 0 {
		return st, fmt.Errorf("cannot read the size of the file system at %s: %w", p, r.Err())
	}

	return st, nil
}

// ReadFile implements sdk.Host.
func (h *PluginHost) ReadFile(ctx context.Context, p string, limit int) ([]byte, bool, error) {
	limit = sdk.ClampRead(limit)
	r, err := h.run(ctx, Script{Args: []string{p, strconv.Itoa(limit + 1)}, MaxStdout: int64(limit),
		Body: `[ -e "$1" ] || exit 94; [ -r "$1" ] || exit 95; exec head -c "$2" -- "$1"`})
	if err != nil {
		return nil, false, err
	}
	if err := pathError(r, p); err != nil {
		return nil, false, err
	}
	return r.Stdout, r.StdoutTruncated, nil
}

func pathError(r *Result, p string) error {
	switch r.ExitCode {
	case 0:
		return nil
	case exitNotFound:
		return &fs.PathError{Op: "open", Path: p, Err: fs.ErrNotExist}
	case exitDenied:
		return &fs.PathError{Op: "open", Path: p, Err: sdk.ErrDenied}
	}
	return fmt.Errorf("%s: %w", p, r.Err())
}

// Stat implements sdk.Host.
func (h *PluginHost) Stat(ctx context.Context, p string) (sdk.FileInfo, error) {
	if _, ok := h.runner.(interface{ isLocal() }); ok { // a small device may have no stat program
		return new(localhost.Host).Stat(ctx, p)
	}

	r, err := h.run(ctx, Script{Args: []string{p},
		Body: `[ -e "$1" ] || [ -L "$1" ] || exit 94
case $(uname -s) in Darwin) exec stat -f '%Xp %z %u %m' -- "$1";; *) exec stat -c '%f %s %u %Y' -- "$1";; esac`})
	if err != nil {
		return sdk.FileInfo{}, err
	}

	if err := pathError(r, p); err != nil {
		return sdk.FileInfo{}, err
	}

	f := strings.Fields(string(r.Stdout))
	if len(f) != 4 {
		return sdk.FileInfo{}, fmt.Errorf("cannot stat %s: the machine printed %q", p, r.Stdout)
	}

	raw, err1 := strconv.ParseUint(f[0], 16, 32)
	size, err2 := strconv.ParseInt(f[1], 10, 64)
	uid, err3 := strconv.ParseUint(f[2], 10, 32)

	at, err4 := strconv.ParseInt(f[3], 10, 64)
	if err := errors.Join(err1, err2, err3, err4); err != nil {
		return sdk.FileInfo{}, fmt.Errorf("cannot stat %s: %w", p, err)
	}

	return sdk.FileInfo{Mode: fileMode(uint32(raw)), Size: size, UID: uint32(uid), Modified: time.Unix(at, 0)}, nil
}

// fileMode converts a st_mode to an fs.FileMode.
func fileMode(raw uint32) fs.FileMode {
	m := fs.FileMode(raw & 0o777)
	switch raw & 0o170000 {
	case 0o040000:
		m |= fs.ModeDir
	case 0o120000:
		m |= fs.ModeSymlink
	case 0o100000:
	case 0o140000:
		m |= fs.ModeSocket
	default:
		m |= fs.ModeIrregular
	}

	return m
}
