package stdio

import (
	"bytes"
	"io"
	"os"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// sharedPipe returns a pipe that became non-blocking after Go opened it, so that Go's own poller does not know it.
func sharedPipe(t *testing.T) (r, w *os.File) {
	t.Helper()
	var ends [2]int
	if err := syscall.Pipe(ends[:]); err != nil {
		t.Fatal(err)
	}
	r, w = os.NewFile(uintptr(ends[0]), "r"), os.NewFile(uintptr(ends[1]), "w")
	t.Cleanup(func() { r.Close(); w.Close() })

	for _, fd := range ends {
		if err := syscall.SetNonblock(fd, true); err != nil {
			t.Fatal(err)
		}
	}
	return r, w
}

func TestNonBlockingPipeLosesNothingAndKeepsItsFlag(t *testing.T) {
	r, w := sharedPipe(t)
	want := bytes.Repeat([]byte("0123456789"), 1<<20) // many times the pipe's capacity, so that both ends wait

	written := make(chan error, 1)
	go func() {
		_, err := io.Copy(NewBlockingFile(w), bytes.NewReader(want))
		w.Close()
		written <- err
	}()

	var got bytes.Buffer
	if _, err := io.Copy(&got, NewBlockingFile(r)); err != nil {
		t.Fatalf("read: %v", err)
	}
	if err := <-written; err != nil {
		t.Fatalf("write: %v", err)
	}
	if !bytes.Equal(got.Bytes(), want) {
		t.Errorf("got %d bytes that differ from the %d written", got.Len(), len(want))
	}

	if flags, err := unix.FcntlInt(NewBlockingFile(r).Fd(), unix.F_GETFL, 0); err != nil || flags&unix.O_NONBLOCK == 0 {
		t.Errorf("got flags %#x, error %v; want O_NONBLOCK", flags, err)
	}
}

func TestIsEnd(t *testing.T) {
	for _, c := range []struct {
		name, path string
		flag       int
		want       bool
	}{
		{"end of file", os.DevNull, os.O_RDONLY, true},
		{"nohup", os.DevNull, os.O_WRONLY, true},
		{"directory", t.TempDir(), os.O_RDONLY, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			file, err := os.OpenFile(c.path, c.flag, 0)
			if err != nil {
				t.Fatal(err)
			}
			defer file.Close()

			_, err = NewBlockingFile(file).Read(make([]byte, 1))
			if got := IsEndOfInput(err); got != c.want {
				t.Errorf("IsEndOfInput(%v) = %v, want %v", err, got, c.want)
			}
		})
	}
}

func TestChildInheritsDescriptor(t *testing.T) {
	_, w := sharedPipe(t)
	if got := UnwrapForChild(NewBlockingFile(w)); got != io.Writer(w) {
		t.Errorf("got %T, want the file", got)
	}
	if got := UnwrapForChild(io.Discard); got != io.Discard {
		t.Errorf("got %T, want the writer itself", got)
	}
}
