package sdk

import (
	"os"
	"strconv"
	"syscall"
)

// EnvStderr names the variable with the descriptor that the host offers for os.Stderr. Older hosts do not set it.
const EnvStderr = "FLEET_PLUGIN_STDERR"

// takeHostStderrPipe returns the pipe of EnvStderr, or nil. The plugin's children inherit neither the pipe nor the variable.
func takeHostStderrPipe() *os.File {
	fd, err := strconv.Atoi(os.Getenv(EnvStderr))
	if err != nil {
		return nil
	}
	os.Unsetenv(EnvStderr)

	var st syscall.Stat_t
	if syscall.Fstat(fd, &st) != nil || st.Mode&syscall.S_IFMT != syscall.S_IFIFO { // a wrapper script may have closed it
		return nil
	}

	syscall.CloseOnExec(fd)
	return os.NewFile(uintptr(fd), "/dev/stderr")
}
