//go:build !portable

package watch

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/core/protocol/wire"
)

// inNamespace is an environment variable that is set in the process that runInside starts.
const inNamespace = "FLEET_WATCH_NAMESPACE"

// runInside runs the test again with other process attributes: in its own user and mount
// namespaces, where it can set limits and mount directories, or as another account. It
// returns true in that process.
func runInside(t *testing.T, attr *syscall.SysProcAttr) bool {
	t.Helper()
	if os.Getenv(inNamespace) == t.Name() {
		return true
	}

	cmd := exec.Command("/proc/self/exe", "-test.run", "^"+t.Name()+"$", "-test.v")
	dir := t.TempDir()
	must(t, os.Chmod(dir, 0o777))
	for up := dir; len(up) > len(os.TempDir()); up = up[:strings.LastIndexByte(up, '/')] {
		os.Chmod(up, 0o777) // the other account must be able to reach the directory
	}

	cmd.Dir = dir
	cmd.Env = append(os.Environ(), inNamespace+"="+t.Name(), "TMPDIR="+dir)
	cmd.SysProcAttr = attr
	out, err := cmd.CombinedOutput()

	var failed *exec.ExitError
	switch {
	case err == nil && strings.Contains(string(out), "--- PASS: "+t.Name()):
	case err == nil, errors.As(err, &failed):
		t.Errorf("%v: %s", err, out)
	default:
		t.Skipf("cannot create a namespace: %v", err)
	}

	return false
}

func namespaces() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWUSER | unix.CLONE_NEWNS,
		UidMappings: []syscall.SysProcIDMap{{HostID: os.Getuid(), Size: 1}}, GidMappings: []syscall.SysProcIDMap{{HostID: os.Getgid(), Size: 1}}}
}

// When a limit is reached, at the start or later, the error names the limit and the hint
// says how to raise it.
func TestReachedLimitIsNamedWithRemedy(t *testing.T) { // R35
	var sysctls unix.Statfs_t
	if unix.Statfs("/proc/sys/user", &sysctls) == nil && sysctls.Flags&unix.ST_RDONLY != 0 {
		t.Skip("/proc/sys is read-only, as in most containers")
	}
	if !runInside(t, namespaces()) {
		return
	}

	limit := func(name string, n int) {
		t.Helper()
		must(t, os.WriteFile("/proc/sys/user/"+name, []byte(strconv.Itoa(n)), 0o644))
	}

	dir := t.TempDir()
	for i := range 3 {
		must(t, os.Mkdir(fmt.Sprint(dir, "/", i), 0o700))
	}

	limit("max_inotify_watches", 6)
	s := newSet(t)
	f := startWatch(t, s, Target{Path: dir})
	for i := range 3 {
		must(t, os.Mkdir(fmt.Sprint(dir, "/new", i), 0o700))
	}

	var ev wire.WatchEvent
	for ev = f.next(); ev.Event == wire.WatchCreated; ev = f.next() {
	}

	if ev.Event != wire.WatchEnded || ev.Error.Code != wire.CodeWatchLimit || !strings.Contains(ev.Error.Message, "user.max_inotify_watches is 6") ||
		!strings.Contains(ev.Error.Message, dir+"/new2") || !strings.Contains(ev.Error.Hint, "sysctl user.max_inotify_watches=") {
		t.Errorf("%+v %+v", ev, ev.Error)
	}

	// The ended watch has freed its inotify watches, so a new watch fits within the limit.
	startWatch(t, s, Target{Path: dir, Shallow: true})
	limit("max_inotify_instances", 1)
	var refused *wire.Refusal
	if _, err := s.Open(Target{Dir: open(t, dir), Path: dir}, ""); !errors.As(err, &refused) || refused.Code != wire.CodeWatchLimit ||
		!strings.Contains(refused.Msg, "inotify instances") || !strings.Contains(refused.Hint, "user.max_inotify_instances=") {
		t.Errorf("%v", err)
	}
}

// A bind mount makes a directory appear at two paths. The watch reports the second path as unwatched.
func TestBindMountIsWatchedAtOnePath(t *testing.T) { // R35
	if !runInside(t, namespaces()) {
		return
	}

	dir := t.TempDir()
	must(t, os.MkdirAll(dir+"/a/in", 0o700), os.Mkdir(dir+"/a/in/loop", 0o700))
	if err := unix.Mount(dir+"/a", dir+"/a/in/loop", "", unix.MS_BIND, ""); err != nil {
		t.Fatal(err)
	}
	defer unix.Unmount(dir+"/a/in/loop", unix.MNT_DETACH)

	s := newSet(t)
	r, err := s.Open(Target{Dir: open(t, dir), Path: dir}, "")
	must(t, err)
	f := &follower{t: t, r: r}
	f.want("unwatched a/in/loop twice/", "ready")
	must(t, os.Mkdir(dir+"/a/in/loop/x", 0o700))
	f.want("created a/x/")
}

// An unreadable directory is reported as unwatched, and watched as soon as the account is allowed
// to read it.
func TestUnreadableDirectoryIsReported(t *testing.T) { // R35
	if os.Getuid() == 0 && !runInside(t, &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65534, Gid: 65534}}) {
		return
	}

	dir := t.TempDir()
	must(t, os.MkdirAll(dir+"/closed/in", 0o700), os.Chmod(dir+"/closed", 0))
	defer os.Chmod(dir+"/closed", 0o700)

	s := newSet(t)
	r, err := s.Open(Target{Dir: open(t, dir), Path: dir}, "")
	must(t, err)
	f := &follower{t: t, r: r}
	f.want("unwatched closed forbidden/", "ready")
	must(t, os.Chmod(dir+"/closed", 0o700))
	f.want("attributes closed/", "created closed/in/")
	must(t, os.Mkdir(dir+"/closed/in/x", 0o700))
	f.want("created closed/in/x/")
}
