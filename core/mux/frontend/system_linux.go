package frontend

import "syscall"

// peerUID returns the user ID of the process that listens on the socket.
func peerUID(fd int) (int, error) {
	cred, err := syscall.GetsockoptUcred(fd, syscall.SOL_SOCKET, syscall.SO_PEERCRED)
	if err != nil {
		return -1, err
	}
	return int(cred.Uid), nil
}

// splice moves at most n bytes from a pipe to another file, without copying them into the memory of
// this process. It returns how many bytes it has moved.
func splice(from, to int, n int64) (int64, error) {
	return syscall.Splice(from, nil, to, nil, int(min(n, 1<<20)), 0)
}

// enlargePipe raises a pipe's capacity to n bytes. It ignores errors, because a small pipe is only slower.
func enlargePipe(pipe, n int) {
	size, _, errno := syscall.Syscall(syscall.SYS_FCNTL, uintptr(pipe), syscall.F_GETPIPE_SZ, 0)
	if errno == 0 && int(size) < n {
		syscall.Syscall(syscall.SYS_FCNTL, uintptr(pipe), syscall.F_SETPIPE_SZ, uintptr(n))
	}
}
