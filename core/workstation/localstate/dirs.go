package localstate

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/invitation"
	"fleet.example/fleet/core/system/clipath"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/text/printable"
)

// Dirs locates fleet's per-user directories. The methods State, Cache and SocketDir also create the directory
// that they return, with mode 0700.
type Dirs struct {
	Getenv func(string) string
	UID    int
	// JobInvitation is the invitation of the job that is running the command, or nil for a user. InvitationErr is set if
	// the invitation could not be read. State then fails, because falling back to the account's state would let the job use
	// its owner's login.
	JobInvitation *invitation.Invitation
	InvitationErr error
}

// DirsOf returns the Dirs for the current user, with no JobInvitation. Commands should get their Dirs from the factory instead,
// which sets JobInvitation.
func DirsOf(getenv func(string) string) Dirs { return Dirs{Getenv: getenv, UID: os.Getuid()} }

func (d Dirs) home() string { return d.Getenv("HOME") }

func (d Dirs) xdgDir(variable, below string) (string, error) {
	if v := d.Getenv(variable); filepath.IsAbs(v) {
		return v, nil
	}
	if h := d.home(); filepath.IsAbs(h) {
		return filepath.Join(h, below), nil
	}
	return "", fmt.Errorf("neither %s nor HOME is an absolute path", variable)
}

// ConfigFiles returns the configuration files. The first one that sets a key wins.
func (d Dirs) ConfigFiles() []string {
	var files []string
	if c, err := d.xdgDir("XDG_CONFIG_HOME", ".config"); err == nil {
		files = append(files, filepath.Join(c, "fleet", "config.toml"))
	}
	return append(files, clipath.SystemRoot+"/etc/fleet/config.toml")
}

// Data returns the directory of the user's plugins and artifacts. It does not create the
// directory.
func (d Dirs) Data() (string, error) {
	h, err := d.xdgDir("XDG_DATA_HOME", ".local/share")
	if err != nil {
		return "", err
	}
	return filepath.Join(h, "fleet"), nil
}

// State returns the state directory. A job that runs with an invitation gets a separate one from the account that it
// runs under.
func (d Dirs) State() (string, error) {
	if d.InvitationErr != nil {
		return "", d.InvitationErr
	}
	state, err := d.accountStateDir()
	if err != nil || d.JobInvitation == nil {
		return state, err
	}
	return d.jobStateDir(state)
}

func (d Dirs) accountStateDir() (string, error) {
	dir, err := d.xdgDir("XDG_STATE_HOME", ".local/state")
	if err == nil {
		dir, err = d.ensurePrivateDir(filepath.Join(dir, "fleet"))
		if !errors.Is(err, fs.ErrPermission) && !errors.Is(err, syscall.EROFS) {
			return dir, err
		}
	}
	// Suggest another directory, because an account in a container often has no writable home directory.
	return "", fault.New(fault.Failure, fault.CodeFailure, "%w", fmt.Errorf("%w: %w", errNoState, err)).
		WithHint("set XDG_STATE_HOME to a directory that you can write to")
}

var errNoState = errors.New("cannot store state")

// Cache returns the cache directory. It refuses a location that belongs to another user, as can happen under
// sudo. A directory created there would be unusable for that user.
func (d Dirs) Cache() (string, error) {
	h, err := d.xdgDir("XDG_CACHE_HOME", ".cache")
	if err != nil {
		return "", err
	}

	for above := h; ; above = filepath.Dir(above) {
		st, err := os.Stat(above)
		if errors.Is(err, fs.ErrNotExist) && above != "/" {
			continue
		}
		if err != nil {
			return "", err
		}
		if sys, ok := st.Sys().(*syscall.Stat_t); ok && int(sys.Uid) != d.UID {
			return "", fmt.Errorf("%s belongs to uid %d, not to uid %d", above, sys.Uid, d.UID)
		}
		break
	}

	return d.ensurePrivateDir(filepath.Join(h, "fleet"))
}

// SocketDir returns the directory for sockets (see clipath.SocketDir).
func (d Dirs) SocketDir() (string, error) {
	dir, err := d.ensurePrivateDir(clipath.SocketDir(d.Getenv, d.UID))
	if err != nil {
		return "", fault.New(fault.Failure, "runtime_dir", "cannot use the directory for sockets: %w", err).
			WithHint("set XDG_RUNTIME_DIR to a directory that only you can open")
	}
	return dir, nil
}

// ensurePrivateDir creates the directory if it is missing. An existing directory must belong to this user, must be
// inaccessible to others, and must not be a symbolic link.
func (d Dirs) ensurePrivateDir(dir string) (string, error) {
	// Usually the directory exists. This fast path matters, because one command calls this method several
	// times.
	if err := d.checkPrivateDir(dir); err == nil {
		return dir, nil
	} else if !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}

	if err := os.MkdirAll(filepath.Dir(dir), 0o700); err != nil {
		return "", fmt.Errorf("cannot create %s: %w", filepath.Dir(dir), err)
	}
	if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return "", fmt.Errorf("cannot create %s: %w", dir, err)
	}
	if err := d.checkPrivateDir(dir); err != nil {
		return "", err
	}

	return dir, nil
}

func (d Dirs) checkPrivateDir(dir string) error {
	st, err := os.Lstat(dir)
	if err != nil {
		return err
	}

	sys, ok := st.Sys().(*syscall.Stat_t)
	switch {
	case !st.IsDir():
		return fmt.Errorf("%s is not a directory", dir)
	case ok && int(sys.Uid) != d.UID:
		return fmt.Errorf("%s belongs to uid %d, not to uid %d", dir, sys.Uid, d.UID)
	case st.Mode().Perm()&0o077 != 0:
		return fmt.Errorf("%s has mode %04o, so other users can open it; run chmod 700 %s", dir, st.Mode().Perm(), printable.ShellCommand(dir))
	}

	return nil
}

// Exists reports whether the path exists. It does not follow a symbolic link.
func Exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// ensureSubdir returns a private subdirectory for this plane's state, creating it if necessary.
func (p *Plane) ensureSubdir(name string) (string, error) {
	if p.noStateErr != nil {
		return "", p.noStateErr
	}
	return Dirs{UID: os.Getuid()}.ensurePrivateDir(p.filePath(name))
}

func writeJSON(path string, v any) error {
	b, err := json.Marshal(v)
	if err == nil {
		err = durable.WriteFile(path, append(b, '\n'), 0o600)
	}
	if err != nil {
		return fmt.Errorf("cannot write state: %w", err)
	}
	return nil
}
