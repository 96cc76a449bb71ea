package programs

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"fleet.example/fleet/contrib/test/instrument"
)

// Build puts programs into dir, built with additional flags for go build. A name is a directory of cmd/, or a path from
// the root of the checkout. The programs ignore a fleet that is installed on this computer.
//
// All tests of a checkout share one directory for each set of flags, where go build links a program again only after a
// change of its source. Build copies the programs from there. It hides that directory from Go's test cache, which would
// otherwise take each build for a change.
func Build(dir string, flags []string, names ...string) error {
	shared, err := sharedDir(flags)
	if err != nil {
		return err
	}

	unlock, err := Lock(shared)
	if err != nil {
		return err
	}
	defer unlock()

	if key := shared + " " + strings.Join(names, " "); !isBuilt(key) {
		if err := errors.Join(watch(importPaths(names)), BuildUnshared(shared, flags, names...)); err != nil {
			return err
		}
		built.Store(key, true)
	}

	for _, name := range names {
		name = filepath.Base(name)
		code, err := readUntracked(filepath.Join(shared, name))
		if err != nil {
			return err
		}
		if err := replaceExecutable(filepath.Join(dir, name), code); err != nil {
			return err
		}
	}

	return nil
}

// built contains the builds that this process has already made.
var built sync.Map

func isBuilt(key string) bool {
	_, ok := built.Load(key)
	return ok
}

// BuildUnshared is like Build, but builds in dir itself. It is for flags that differ in each run.
func BuildUnshared(dir string, flags []string, names ...string) error {
	args := append([]string{"build", "-o", dir + string(filepath.Separator)}, withEmptySystem(flags)...)
	args = instrumented(args, names)
	cgo := "CGO_ENABLED=0"
	if slices.Contains(args, "-race") {
		cgo = "CGO_ENABLED=1"
	}

	cmd := exec.Command("go", append(args, importPaths(names)...)...)
	cmd.Env = append(os.Environ(), cgo)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("cannot build %v: %w: %s", names, err, out)
	}

	return nil
}

// instrumented adds the flags of an instrumented run, if this is one. Only the programs in cmd/ have the necessary hooks.
func instrumented(args, names []string) []string {
	flags := strings.Fields(os.Getenv(instrument.Variable))
	if len(flags) == 0 || strings.Contains(strings.Join(names, ""), "/") {
		return args
	}
	if at := slices.Index(args, "-tags"); at >= 0 { // it overrides GOFLAGS
		args[at+1] += ",instrumented,netgo,osusergo"
	}
	return append(args, flags...)
}

func importPaths(names []string) (paths []string) {
	for _, name := range names {
		if !strings.Contains(name, "/") {
			name = "cmd/" + name
		}
		paths = append(paths, "fleet.example/fleet/"+name)
	}
	return paths
}

// Dir returns a temporary directory with the named programs. Unlike a build in TestMain, it keeps Go's test cache sound.
func Dir(t testing.TB, names ...string) string {
	t.Helper()
	dir := t.TempDir()
	if err := Build(dir, nil, names...); err != nil {
		t.Fatal(err)
	}
	return dir
}

// Made returns the directory with the programs and the signed artifact that users get. It runs make, unless FLEET_BIN
// names the directory.
func Made() (string, error) {
	if dir := os.Getenv("FLEET_BIN"); dir != "" {
		return filepath.Abs(dir)
	}

	root, err := Root()
	if err != nil {
		return "", err
	}

	unlock, err := Lock(root)
	if err != nil {
		return "", err
	}
	defer unlock()

	target := "artifact-" + runtime.GOOS + "-" + runtime.GOARCH
	if out, err := exec.Command("make", "-s", "-C", root, target).CombinedOutput(); err != nil {
		return "", fmt.Errorf("make %s failed: %w: %s", target, err, out)
	}

	return filepath.Join(root, "bin"), nil
}

// Root returns the root directory of the checkout.
var Root = sync.OnceValues(func() (string, error) {
	goMod, err := exec.Command("go", "env", "GOMOD").Output()
	if err != nil {
		return "", fmt.Errorf("cannot find the root of the checkout: %w", err)
	}
	return filepath.Dir(string(goMod)), nil
})

// Lock waits until no other test, in any process, holds the lock of dir.
func Lock(dir string) (unlock func(), err error) {
	fd, err := syscall.Open(dir, syscall.O_RDONLY|syscall.O_CLOEXEC, 0) // os.Open would make dir an input of the test cache
	if err != nil {
		return nil, fmt.Errorf("cannot open %s: %w", dir, err)
	}

	if err := syscall.Flock(fd, syscall.LOCK_EX); err != nil {
		syscall.Close(fd)
		return nil, fmt.Errorf("cannot lock %s: %w", dir, err)
	}

	return func() {
		syscall.Flock(fd, syscall.LOCK_UN) // a child that is just starting shares the open file
		syscall.Close(fd)
	}, nil
}

// sharedDir creates the directory for the programs with these flags, below .cache of the checkout.
func sharedDir(flags []string) (string, error) {
	dir, err := Root()
	if err != nil {
		return "", err
	}

	sum := sha256.Sum256([]byte(strings.Join(flags, "\x00")))
	for _, name := range []string{".cache", "test-programs", fmt.Sprintf("%x", sum[:4])} {
		dir = filepath.Join(dir, name)
		if err := os.Mkdir(dir, 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
			return "", err
		}
	}

	return dir, nil
}

// replaceExecutable is like WriteExecutable, but also works while an earlier copy of the program runs.
func replaceExecutable(path string, code []byte) error {
	if err := WriteExecutable(path+".new", code); err != nil {
		return err
	}
	return os.Rename(path+".new", path)
}
