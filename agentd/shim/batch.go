package shim

import (
	"io"
	"os"
	"syscall"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/agentd/spool"
	"fleet.example/fleet/core/wire/frame"
)

// slotSize is the size of one batch slot: a frame header plus a full record of output.
const slotSize = frame.DataRoom + spool.MaxRecord

// batch is a buffer for output that is read with one system call. It consists of slots, one directly
// after the other. Each slot begins with frame.DataRoom free bytes for a header, and only the last
// slot in use can be partly full. The frames of a batch can therefore be sent in one write.
type batch struct {
	buf  []byte
	data [][]byte // the part of each slot that follows the room for the header
}

func newBatch(slots int) *batch {
	b := &batch{buf: make([]byte, slots*slotSize)}
	for at := 0; at < len(b.buf); at += slotSize {
		b.data = append(b.data, b.buf[at+frame.DataRoom:at+slotSize])
	}
	return b
}

// read reads output from f. If no output is available, it waits, unless `now` is true, in which case it
// fails at once. It returns the slots in use, which are valid until the next call.
func (b *batch) read(f *os.File, now bool) (framed []byte, err error) {
	raw, err := f.SyscallConn()
	if err != nil {
		return nil, err
	}
	n, failure := 0, error(nil)
	err = raw.Read(func(fd uintptr) bool {
		for {
			if n, failure = unix.Readv(int(fd), b.data); failure != syscall.EINTR {
				return now || failure != syscall.EAGAIN
			}
		}
	})
	switch {
	case err != nil:
		return nil, err
	case failure != nil:
		return nil, failure
	case n <= 0:
		return nil, io.EOF
	}
	headers := (n + spool.MaxRecord - 1) / spool.MaxRecord
	return b.buf[:n+headers*frame.DataRoom], nil
}
