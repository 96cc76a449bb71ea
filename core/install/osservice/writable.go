package osservice

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/system/hostshell"
	"fleet.example/fleet/plugins/sdk"
)

// checkCanCreateFiles returns an error if this process cannot create the service files that do not exist yet. It
// changes nothing.
func checkCanCreateFiles(ctx context.Context, m ManagerPlugin, f sdk.Facts, s sdk.Spec) error {
	rendered, err := m.Render(ctx, f, s)
	if err != nil {
		return err
	}

	for _, file := range rendered.Files {
		dir := nearestExistingPath(file.Path)
		if dir == file.Path {
			continue
		}

		err := unix.Access(dir+"/", unix.W_OK|unix.X_OK)
		if err == nil {
			continue
		}

		hint := "make " + dir + " a directory that the account can write to"
		var st unix.Stat_t
		if errors.Is(err, unix.EACCES) && strings.HasPrefix(dir, f.Home+"/") && unix.Stat(dir, &st) == nil && st.Uid != f.UID {
			hint = "run: " + hostshell.CommandLine([]string{"sudo", "chown", f.User, dir})
		}

		return fault.New(fault.Refused, "service_unwritable", "cannot write the service files in %s: %w", dir, err).WithHint("%s", hint)
	}

	return nil
}

// nearestExistingPath returns the path if it exists, and otherwise its nearest parent that exists.
func nearestExistingPath(path string) string {
	if _, err := os.Lstat(path); err == nil || path == filepath.Dir(path) {
		return path
	}
	return nearestExistingPath(filepath.Dir(path))
}
