package programs

import (
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
)

const commands = "fleet.example/fleet/cmd/"

// Build puts programs of cmd/ into dir, built with additional flags for go build. The programs ignore a fleet that is
// installed on this computer.
//
// All tests of a checkout share one directory for each set of flags, where go build links a program again only after a
// change of its source. Build copies the programs from there.
func Build(dir string, flags []string, names ...string) error {
	shared, err := sharedDir(flags)
	if err != nil {
		return err
	}
	lock, err := os.Open(shared)
	if err != nil {
		return err
	}
	defer lock.Close()
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		return err
	}
	defer syscall.Flock(int(lock.Fd()), syscall.LOCK_UN) // a child that is just starting shares the open file
	if err := BuildUnshared(shared, flags, names...); err != nil {
		return err
	}
	for _, name := range names {
		code, err := os.ReadFile(filepath.Join(shared, name))
		if err != nil {
			return err
		}
		if err := replaceExecutable(filepath.Join(dir, name), code); err != nil {
			return err
		}
	}
	return nil
}

// BuildUnshared is like Build, but builds in dir itself. It is for flags that differ in each run.
func BuildUnshared(dir string, flags []string, names ...string) error {
	args := append([]string{"build", "-o", dir + string(filepath.Separator)}, withEmptySystem(flags)...)
	for _, name := range names {
		args = append(args, commands+name)
	}
	cmd := exec.Command("go", args...)
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("cannot build %v: %w: %s", names, err, out)
	}
	return nil
}

// sharedDir creates the directory for the programs with these flags, below .cache of the checkout.
func sharedDir(flags []string) (string, error) {
	goMod, err := exec.Command("go", "env", "GOMOD").Output()
	if err != nil {
		return "", fmt.Errorf("cannot find the root of the checkout: %w", err)
	}
	sum := sha256.Sum256([]byte(strings.Join(flags, "\x00")))
	dir := filepath.Join(filepath.Dir(string(goMod)), ".cache", "test-programs", fmt.Sprintf("%x", sum[:4]))
	return dir, os.MkdirAll(dir, 0o755)
}

// replaceExecutable is like WriteExecutable, but also works while an earlier copy of the program runs.
func replaceExecutable(path string, code []byte) error {
	if err := WriteExecutable(path+".new", code); err != nil {
		return err
	}
	return os.Rename(path+".new", path)
}
