package shim

import (
	"io"
	"os"
	"syscall"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/agentd/outputspool"
	"fleet.example/fleet/core/protocol/wire/frame"
)

// slotSize is the size of one batch slot: a frame header plus a full record of output.
const slotSize = frame.DataHeadroom + outputspool.MaxRecord

// outputBatch is a buffer that receives command output in one read and is sent to a client in one write. It is
// divided into adjacent slots, one per frame. Each slot reserves frame.DataHeadroom bytes for the frame header.
// Only the last used slot can be partly full, so there are no gaps between the frames.
type outputBatch struct {
	buf      []byte
	payloads [][]byte // the payload area of each slot
}

func newOutputBatch(slots int) *outputBatch {
	b := &outputBatch{buf: make([]byte, slots*slotSize)}
	for at := 0; at < len(b.buf); at += slotSize {
		b.payloads = append(b.payloads, b.buf[at+frame.DataHeadroom:at+slotSize])
	}
	return b
}

// read fills the batch from f and returns the used slots, which are valid until the next call. If no output is
// available, it normally blocks; if `nonBlocking` is true, it returns an error instead.
func (b *outputBatch) read(f *os.File, nonBlocking bool) (framed []byte, err error) {
	raw, err := f.SyscallConn()
	if err != nil {
		return nil, err
	}

	n, failure := 0, error(nil)
	err = raw.Read(func(fd uintptr) bool {
		for {
			if n, failure = unix.Readv(int(fd), b.payloads); failure != syscall.EINTR {
				return nonBlocking || failure != syscall.EAGAIN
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

	headers := (n + outputspool.MaxRecord - 1) / outputspool.MaxRecord
	return b.buf[:n+headers*frame.DataHeadroom], nil
}
