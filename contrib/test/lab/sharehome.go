//go:build linux

package lab

import (
	"fmt"
	"os"
	"runtime"

	"golang.org/x/sys/unix"
)

// ShareHome mounts an account's home directory from the host h on the host `with`, so that both share it, as with a
// file server. The mount lasts until `with` boots again.
func (h *Host) ShareHome(account string, with *Host) error {
	a, err := h.account(account)
	if err != nil {
		return err
	}

	done := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked, so Go discards the thread and its namespace
		done <- copyMount(a.Home, h.PID(), with.PID())
	}()

	if err := <-done; err != nil {
		return fmt.Errorf("cannot share home: %w", err)
	}

	return nil
}

// copyMount copies a mount between the mount namespaces of two processes.
func copyMount(dir string, from, to int) (err error) {
	var spaces []int
	for _, pid := range []int{from, to, os.Getpid()} {
		fd, err := unix.Open(fmt.Sprintf("/proc/%d/ns/mnt", pid), unix.O_RDONLY|unix.O_CLOEXEC, 0)
		if err != nil {
			return err
		}
		defer unix.Close(fd)
		spaces = append(spaces, fd)
	}

	if err := unix.Unshare(unix.CLONE_FS); err != nil {
		return err
	}
	defer unix.Setns(spaces[2], unix.CLONE_NEWNS) // return to the original namespace, because Go cannot discard this thread if it is the main thread

	if err := unix.Setns(spaces[0], unix.CLONE_NEWNS); err != nil {
		return err
	}

	tree, err := unix.OpenTree(unix.AT_FDCWD, dir, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
	if err != nil {
		return err
	}
	defer unix.Close(tree)

	if err := unix.Setns(spaces[1], unix.CLONE_NEWNS); err != nil {
		return err
	}

	return unix.MoveMount(tree, "", unix.AT_FDCWD, dir, unix.MOVE_MOUNT_F_EMPTY_PATH)
}
