// Package cgroup finds the control group of a systemd service. It creates, kills and removes control groups below the one that
// systemd delegates to agentd. It supports cgroup v2, also beside v1 ("hybrid").
//
// The package never enables a controller. The kernel lets a cgroup have both processes and children only as long as
// none is enabled (see "No Internal Process Constraint" in its cgroup-v2 document). systemd starts agentd in the
// unit's own cgroup, and could not do so again while a session has processes in a child.
//
// The package knows nothing about sessions.
package cgroup

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

// maxMembershipBytes is how many bytes of /proc/self/cgroup are read.
const maxMembershipBytes = 64 << 10

// ServiceDir returns the directory of this process's cgroup, if that is the cgroup of a systemd service.
func ServiceDir() (string, error) {
	f, err := os.Open("/proc/self/cgroup")
	if err != nil {
		return "", err
	}
	defer f.Close()

	membership, err := io.ReadAll(io.LimitReader(f, maxMembershipBytes))
	if err != nil {
		return "", err
	}

	path := servicePath(string(membership))
	if path == "" {
		return "", errors.New("the service is not in a cgroup v2 hierarchy")
	}

	for _, mount := range []string{"/sys/fs/cgroup", "/sys/fs/cgroup/unified"} {
		dir := filepath.Join(mount, path)
		if _, err := os.Stat(filepath.Join(dir, "cgroup.events")); err == nil { // only version 2 has this file
			return dir, nil
		}
	}

	return "", errors.New("cgroup version 2 is not mounted")
}

// servicePath returns the version 2 path in the text of /proc/PID/cgroup, or "" if it is not that of a service.
func servicePath(membership string) string {
	for line := range strings.Lines(membership) {
		path, found := strings.CutPrefix(strings.TrimSuffix(line, "\n"), "0::")
		if found && filepath.IsAbs(path) && filepath.Clean(path) == path && strings.HasSuffix(path, ".service") {
			return path
		}
	}
	return ""
}

// CreateAndOpen creates a cgroup, unless it exists, and opens it for SetStartCgroup.
func CreateAndOpen(dir string) (*os.File, error) {
	if err := os.Mkdir(dir, 0o755); err != nil && !os.IsExist(err) {
		return nil, err
	}
	return os.Open(dir)
}

// Kill sends SIGKILL to all processes in a cgroup and below it, including those of other accounts. It needs Linux 5.14.
func Kill(dir string) error {
	f, err := os.OpenFile(filepath.Join(dir, "cgroup.kill"), os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = f.WriteString("1")
	return err
}

// RemoveIfEmpty removes a cgroup and those below it, unless one of them has a process.
func RemoveIfEmpty(dir string) {
	if syscall.Rmdir(dir) != syscall.EBUSY {
		return
	}

	// An empty child can still be in use while the cgroup has a process, for example by a container runtime.
	events, err := os.ReadFile(filepath.Join(dir, "cgroup.events"))
	if err != nil || !strings.Contains(string(events), "populated 0") {
		return
	}

	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if e.IsDir() {
			RemoveIfEmpty(filepath.Join(dir, e.Name()))
		}
	}
	syscall.Rmdir(dir)
}
