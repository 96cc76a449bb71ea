package attach

import (
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

func TestDrainReadsAnyDescriptor(t *testing.T) {
	for _, lowest := range []int{3, 1023, 1024, 3000} {
		r, w, err := os.Pipe()
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close()
		defer w.Close()

		fd, err := unix.FcntlInt(r.Fd(), unix.F_DUPFD_CLOEXEC, lowest)
		if err != nil {
			t.Fatal(err)
		}
		defer unix.Close(fd)

		if _, err := w.WriteString("y\n"); err != nil {
			t.Fatal(err)
		}
		if first, second := discardPendingInput(fd), discardPendingInput(fd); !first || second {
			t.Errorf("descriptor %d: drain = %v, then %v; want true, then false", fd, first, second)
		}
	}
}
