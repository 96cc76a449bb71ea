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

// replacementPrefix begins the name of every directory that replaces a missing one.
const replacementPrefix = "fleet-tmp-"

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

// EnsureTempDir returns a variable of a stored login, as K=V. If it names a temporary directory that is gone, as after a
// reboot or a logout, EnsureTempDir creates that directory again. It does not create the parent, which may have to belong to
// root. If the directory stays unusable, the result names a private replacement. The value is never empty or /tmp itself,
// because scripts delete "$TMPDIR"/*.
//
// Commands share the replacement as they shared the original, so a health check does not leave a directory behind every
// minute.
func EnsureTempDir(kv string) string {
	if !isVolatileTempDir(kv) {
		return kv
	}

	name, dir, _ := strings.Cut(kv, "=")
	if !strings.HasPrefix(filepath.Base(dir), replacementPrefix) {
		os.Mkdir(dir, 0o700) // the next line judges the result
		if isWritable(dir) {
			return kv
		}
		dir = replacementPath(dir)
	}

	os.Mkdir(dir, 0o700) // likewise
	if reclaim(dir) {
		return name + "=" + dir
	}

	// Another account may have taken the name, but cannot predict a suffix.
	earlier, _ := filepath.Glob(dir + "-*")
	if i := slices.IndexFunc(earlier, reclaim); i >= 0 {
		return name + "=" + earlier[i]
	}
	if dir, err := os.MkdirTemp(filepath.Split(dir + "-")); err == nil {
		return name + "=" + dir
	}
	return kv
}

// replacementPath returns the path of a directory's replacement. Files that were meant for /dev/shm stay off the disk.
func replacementPath(original string) string {
	parent := "/tmp"
	if strings.HasPrefix(filepath.Clean(original), "/dev/shm/") && isWritable("/dev/shm") {
		parent = "/dev/shm"
	}
	sum := sha256.Sum256([]byte(original))
	return fmt.Sprintf("%s/%s%d-%x", parent, replacementPrefix, os.Geteuid(), sum[:4])
}

func isWritable(dir string) bool { return unix.Access(dir, unix.W_OK|unix.X_OK) == nil }

// reclaim reports whether dir is a usable directory of this account. It first restores access, which an earlier command may
// have removed with chmod.
func reclaim(dir string) bool {
	info, err := os.Lstat(dir)
	if err != nil || !info.IsDir() || int(info.Sys().(*syscall.Stat_t).Uid) != os.Geteuid() {
		return false
	}
	if info.Mode().Perm()&0o700 != 0o700 {
		os.Chmod(dir, 0o700) // the next line judges the result
	}
	return isWritable(dir)
}
