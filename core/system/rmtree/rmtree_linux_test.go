package rmtree

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

const inNamespace = "RMTREE_TEST_IN_NAMESPACE"

// runInside runs the test again in a process with its own mounts, and returns true in that process. The process may
// mount, but file modes apply to it.
func runInside(t *testing.T) bool {
	t.Helper()
	if os.Getenv(inNamespace) != "" {
		return true
	}

	cmd := exec.Command("/proc/self/exe", "-test.run", "^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), inNamespace+"=1")
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWUSER | unix.CLONE_NEWNS, AmbientCaps: []uintptr{unix.CAP_SYS_ADMIN},
		UidMappings: []syscall.SysProcIDMap{{ContainerID: 1, HostID: os.Getuid(), Size: 1}},
		GidMappings: []syscall.SysProcIDMap{{ContainerID: 1, HostID: os.Getgid(), Size: 1}}}

	out, err := cmd.CombinedOutput()
	if failed := new(exec.ExitError); errors.As(err, &failed) {
		t.Errorf("test in the namespace: got error %v, output %s; want a pass", err, out)
	} else if err != nil {
		t.Skipf("cannot create a namespace: %v", err)
	}

	return false
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func create(t *testing.T, files ...string) {
	t.Helper()
	for _, file := range files {
		must(t, os.MkdirAll(filepath.Dir(file), 0o755))
		must(t, os.WriteFile(file, nil, 0o644))
	}
}

func bind(t *testing.T, from, to string) {
	t.Helper()
	must(t, unix.Mount(from, to, "", unix.MS_BIND, ""))
	abs, err := filepath.Abs(to)
	must(t, err)
	t.Cleanup(func() { unix.Unmount(abs, 0) })
}

func wantFiles(t *testing.T, want ...string) {
	t.Helper()
	var got []string
	must(t, filepath.WalkDir(".", func(path string, _ fs.DirEntry, err error) error {
		got = append(got, path)
		return err
	}))
	if !slices.Equal(got[1:], want) {
		t.Errorf("want %q, got %q", want, got[1:])
	}
}

func inShell(shell ...string) func(string) error {
	return func(path string) error {
		args := slices.Concat(shell[1:], []string{"-c", RemoveTreeShellFunc + `remove_tree "$1"`, "sh", path})
		if out, err := exec.Command(shell[0], args...).CombinedOutput(); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	}
}

func TestRemovalStopsAtMountPoints(t *testing.T) {
	if !runInside(t) {
		return
	}

	removers := map[string]func(string) error{"Go": Remove}
	for _, shell := range [][]string{{"sh"}, {"bash"}, {"busybox", "sh"}} {
		if _, err := exec.LookPath(shell[0]); err == nil {
			removers[shell[0]] = inShell(shell...)
		}
	}

	for name, remove := range removers {
		scenario := func(what string, test func(*testing.T)) {
			t.Run(name+"/"+what, func(t *testing.T) {
				t.Chdir(t.TempDir())
				create(t, "data/db")
				test(t)
			})
		}

		scenario("bind mounts of a directory and of a file", func(t *testing.T) {
			const odd = `tree/.a 1\b*`
			create(t, "tree/file", "tree/sub/x", odd+"/root/hidden", odd+"/root2/x", "tree/z")
			bind(t, "data", odd+"/root")
			bind(t, "data/db", "tree/z")
			must(t, os.Chmod(odd, 0o500))
			must(t, os.Symlink(".", "via"))
			err := remove("via/tree")
			if text := fmt.Sprint(err); !strings.Contains(text, odd+"/root") || !strings.Contains(text, "tree/z") {
				t.Errorf("want both mount points named, got %v", err)
			}
			wantFiles(t, "data", "data/db", "tree", odd, odd+"/root", odd+"/root/db", "tree/z", "via")
		})

		scenario("the tree is a mount point", func(t *testing.T) {
			must(t, os.Mkdir("tree", 0o755))
			bind(t, "data", "tree")
			if err := remove("tree/"); !strings.Contains(fmt.Sprint(err), "mount point") {
				t.Errorf("want the mount point named, got %v", err)
			}
			wantFiles(t, "data", "data/db", "tree", "tree/db")
		})

		scenario("read-only directories and links", func(t *testing.T) {
			create(t, "tree/cache/closed/x")
			must(t, os.Symlink("../data", "tree/link"))
			must(t, os.Symlink("data", "link"))
			must(t, os.Chmod("tree/cache/closed", 0))
			must(t, os.Chmod("tree/cache", 0o500))
			must(t, errors.Join(remove("tree"), remove("link/"), remove("missing"), remove("")))
			wantFiles(t, "data", "data/db")
		})

		scenario("a failure", func(t *testing.T) {
			must(t, os.Chmod("data", 0o500))
			defer os.Chmod("data", 0o700)
			if err := remove("data/db"); !strings.Contains(fmt.Sprint(err), "ermission denied") {
				t.Errorf("want the cause, got %v", err)
			}
		})
	}
}
