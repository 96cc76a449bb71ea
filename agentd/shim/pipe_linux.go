//go:build !portable

package shim

import "golang.org/x/sys/unix"

// killGroupIfHostDies makes the kernel kill a process group if this process dies before it calls release. It uses a pipe whose ends
// are both open in this process. When one end is closed, the kernel sends SIGKILL to the group that is registered on
// the other end (see F_SETOWN and F_SETSIG in fcntl(2)). The group is registered on both ends, because either end can
// be closed first when this process dies. If the pipe cannot be created, killGroupIfHostDies has no effect.
func killGroupIfHostDies(group int) (release func()) {
	var ends [2]int
	if unix.Pipe2(ends[:], unix.O_CLOEXEC) != nil {
		return func() {}
	}

	set := func(command, value int) {
		for _, fd := range ends {
			unix.FcntlInt(uintptr(fd), command, value)
		}
	}

	set(unix.F_SETOWN, -group)
	set(unix.F_SETSIG, int(unix.SIGKILL))
	set(unix.F_SETFL, unix.O_ASYNC)
	return func() {
		set(unix.F_SETFL, 0)
		unix.Close(ends[0])
		unix.Close(ends[1])
	}
}
