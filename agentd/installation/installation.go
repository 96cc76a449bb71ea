package installation

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"time"

	"fleet.example/fleet/agentd/account"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/durable"
)

// LocalPathFacts returns the facts about this machine that agentpath.Resolve needs to find a user-scope installation.
func LocalPathFacts(a account.Account, getenv func(string) string) agentpath.Facts {
	f := agentpath.Facts{
		Scope:       agentpath.ScopeUser,
		OS:          runtime.GOOS,
		Account:     a.Name,
		UID:         a.UID,
		Home:        a.Home,
		DataHome:    getenv("XDG_DATA_HOME"),
		OSMachineID: osMachineID(),
	}

	if st, err := os.Lstat(fmt.Sprintf("/run/user/%d", a.UID)); err == nil && st.IsDir() {
		sys, ok := st.Sys().(*syscall.Stat_t)
		f.HasRunUserDir = ok && int(sys.Uid) == a.UID
	}

	return f
}

// ioregTimeout limits how long the macOS ioreg command may run. It is generous, because agentd cannot find its
// directories without the UUID that ioreg prints.
const ioregTimeout = 30 * time.Second

// osMachineID returns the operating system's machine ID for agentpath.Facts. The result is cached.
var osMachineID = sync.OnceValue(func() string {
	if runtime.GOOS == "darwin" {
		ctx, cancel := context.WithTimeout(context.Background(), ioregTimeout)
		defer cancel()
		out, err := exec.CommandContext(ctx, "ioreg", "-rd1", "-c", "IOPlatformExpertDevice").Output()
		if _, rest, ok := strings.Cut(string(out), `"IOPlatformUUID" = "`); err == nil && ok {
			id, _, _ := strings.Cut(rest, `"`)
			return id
		}
		return ""
	}

	for _, p := range []string{"/etc/machine-id", "/var/lib/dbus/machine-id"} {
		if b, err := os.ReadFile(p); err == nil && len(strings.TrimSpace(string(b))) > 0 {
			return string(b)
		}
	}

	return ""
})

// FindDirs returns an installation's directories. The optional arguments `data` and `run` override the data
// directory and the runtime directory. By default, FindDirs looks for the account's user-scope installation, then
// for its system-scope installation, and then for the one that contains this program. If only the service record
// cannot be read, FindDirs returns the likely directories along with its error.
func FindDirs(a account.Account, getenv func(string) string, data, run string) (agentpath.Dirs, error) {
	if data == "" {
		d, err := ResolveDirs(LocalPathFacts(a, getenv))
		if err != nil {
			return d, err
		}

		sys, serr := agentpath.Resolve(agentpath.Facts{Scope: agentpath.ScopeSystem, Account: a.Name, UID: a.UID})
		if _, err := os.Stat(d.Data); errors.Is(err, fs.ErrNotExist) && serr == nil {
			if _, err := os.Stat(sys.Data); err == nil {
				d = sys
			}
		}

		data = d.Data
		if own := ProgramDataDir(); own != "" && !exists(data) {
			if foreign, err := BelongsToOtherHost(own); err == nil && !foreign {
				data = own
			}
		}
	}

	data, err := filepath.Abs(data)
	if err != nil {
		return agentpath.Dirs{}, err
	}

	if run == "" {
		rec, err := ReadServiceRecord(data)
		switch {
		case err == nil && rec.RuntimeDir != "":
			run = rec.RuntimeDir
		case err == nil || errors.Is(err, fs.ErrNotExist):
			run = guessRuntimeDir(LocalPathFacts(a, getenv), data)
		default:
			return agentpath.Dirs{Data: data, Runtime: guessRuntimeDir(LocalPathFacts(a, getenv), data)}, err
		}
	}

	return agentpath.Dirs{Data: data, Runtime: run}, nil
}

// guessRuntimeDir returns the runtime directory for a data directory that has no service record.
func guessRuntimeDir(f agentpath.Facts, data string) string {
	for _, scope := range []string{agentpath.ScopeUser, agentpath.ScopeSystem} {
		f.Scope = scope
		if d, err := agentpath.Resolve(f); err == nil && d.Data == data {
			return d.Runtime
		}
	}
	return filepath.Join(data, "run")
}

// ReadServiceRecord reads the service record DATA/service.json.
func ReadServiceRecord(data string) (*wire.ServiceRecord, error) {
	b, err := os.ReadFile(filepath.Join(data, agentpath.ServiceFile))
	if err != nil {
		return nil, err
	}

	var r wire.ServiceRecord
	if err := json.Unmarshal(b, &r); err != nil {
		return nil, fmt.Errorf("cannot read %s: %w", agentpath.ServiceFile, err)
	}
	if r.Schema != wire.SchemaService {
		return nil, fmt.Errorf("cannot read %s: its schema is %q, not %s", agentpath.ServiceFile, r.Schema, wire.SchemaService)
	}

	return &r, nil
}

// PrepareRuntimeDir creates the runtime directory if it does not exist. It fails if the directory is not private (see
// CheckPrivate), or if socket paths inside it would be too long.
func PrepareRuntimeDir(run string) error {
	if len(run) > agentpath.MaxRuntimeDirLen {
		return fmt.Errorf("runtime directory path %s is too long: %d bytes (limit %d)", run, len(run), agentpath.MaxRuntimeDirLen)
	}
	if err := os.MkdirAll(run, 0o700); err != nil {
		return fmt.Errorf("cannot create the runtime directory: %w", err)
	}
	return CheckPrivate(run)
}

// PrepareFallbackRuntimeDir returns the directory agentpath.Dirs.FallbackWriteDir, ready for use. It fails if the directory is not
// private.
func PrepareFallbackRuntimeDir(d agentpath.Dirs) (string, error) {
	dir := d.FallbackWriteDir(runtime.GOOS)
	if dir != d.Runtime {
		os.Mkdir(dir, 0o700) // ignore the error: dir may exist already, and CheckPrivate fails if it is unusable
	}
	return dir, CheckPrivate(dir)
}

// CheckPrivate returns an error if dir is a symbolic link, belongs to another
// account, or is accessible to other accounts.
func CheckPrivate(dir string) error {
	st, err := os.Lstat(dir)
	if err != nil {
		return err
	}

	sys, ok := st.Sys().(*syscall.Stat_t)
	switch {
	case st.Mode()&fs.ModeSymlink != 0:
		return fmt.Errorf("%s is a symbolic link", dir)
	case !st.IsDir():
		return fmt.Errorf("%s is not a directory", dir)
	case !ok || int(sys.Uid) != os.Getuid():
		return fmt.Errorf("%s belongs to another account", dir)
	case st.Mode().Perm()&0o077 != 0:
		return fmt.Errorf("%s has mode %04o: %w", dir, st.Mode().Perm(), durable.ErrNotPrivate)
	}

	return nil
}
