package inheritedfd

import (
	"os"
	"os/exec"
	"strconv"
	"testing"

	"golang.org/x/sys/unix"
)

func TestChildGetsNoInheritedDescriptor(t *testing.T) {
	fd, err := unix.Open(os.DevNull, unix.O_RDONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(fd)

	childHasIt := func() bool { return exec.Command("test", "-c", "/dev/fd/"+strconv.Itoa(fd)).Run() == nil }
	if !childHasIt() {
		t.Fatal("the descriptor is not inheritable")
	}

	CloseOnExec()
	if childHasIt() {
		t.Error("the child inherited the descriptor")
	}
}
