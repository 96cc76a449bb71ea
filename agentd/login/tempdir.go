package login

import (
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/core/protocol/wire"
)

// replacementPrefix begins the path of every directory that replaces a missing one.
const replacementPrefix = "/tmp/fleet-tmp-"

var (
	tempDirVariables = []string{"TMPDIR", "TMP", "TEMP"}
	// volatileDirs lose their content at a reboot or a logout. A missing directory elsewhere may be on a disk that is
	// not mounted yet, and its files may not fit into /tmp.
	volatileDirs = []string{"/tmp/", "/run/user/", "/dev/shm/"}
)

// LoadForCommand is like Load, but applies EnsureTempDir to the variables.
func LoadForCommand(data string) (*wire.SSHLoginEnv, error) {
	l, err := Load(data)
	if l != nil {
		for i, kv := range l.Env {
			l.Env[i] = wire.Bytes(EnsureTempDir(string(kv)))
		}
	}
	return l, err
}

// VolatileTempDirs returns the variables of the login in ctx, as K=V, that EnsureTempDir can change.
func VolatileTempDirs(ctx context.Context) (variables []wire.Exact) {
	l := fromContext(ctx)
	if l == nil {
		return nil
	}
	for _, kv := range l.Env {
		if isVolatileTempDir(string(kv)) {
			variables = append(variables, wire.Exact(kv))
		}
	}
	return variables
}

func isVolatileTempDir(kv string) bool {
	name, dir, _ := strings.Cut(kv, "=")
	isBelow := func(parent string) bool { return strings.HasPrefix(filepath.Clean(dir), parent) }
	return slices.Contains(tempDirVariables, name) && slices.ContainsFunc(volatileDirs, isBelow)
}

// EnsureTempDir returns a variable of a stored login, as K=V. If it names a temporary directory that is gone or
// unusable, as after a reboot or a logout, the result names a private replacement. The value is never empty or /tmp
// itself, because scripts delete "$TMPDIR"/*.
//
// Commands share the replacement as they shared the original, so a health check does not leave a directory behind every
// minute. The original is not created again, because its parent may have to belong to root.
func EnsureTempDir(kv string) string {
	if !isVolatileTempDir(kv) {
		return kv
	}

	name, dir, _ := strings.Cut(kv, "=")
	if !strings.HasPrefix(dir, replacementPrefix) {
		if unix.Access(dir, unix.W_OK|unix.X_OK) == nil {
			return kv
		}
		sum := sha256.Sum256([]byte(dir))
		dir = fmt.Sprintf("%s%d-%x", replacementPrefix, os.Geteuid(), sum[:4])
	}

	os.Mkdir(dir, 0o700) // the next line judges the result
	if isOwnDir(dir) {
		return name + "=" + dir
	}

	// Another account may have taken the name, but cannot predict a suffix.
	earlier, _ := filepath.Glob(dir + "-*")
	if i := slices.IndexFunc(earlier, isOwnDir); i >= 0 {
		return name + "=" + earlier[i]
	}
	if dir, err := os.MkdirTemp(filepath.Split(dir + "-")); err == nil {
		return name + "=" + dir
	}
	return kv
}

func isOwnDir(dir string) bool {
	info, err := os.Lstat(dir)
	return err == nil && info.IsDir() && int(info.Sys().(*syscall.Stat_t).Uid) == os.Geteuid()
}
