//go:build !portable

package watch

import (
	"bytes"
	"encoding/binary"
	"errors"
	"os"
	"sync"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/core/protocol/wire"
)

const (
	// maxQueue is the maximum total size, in bytes, of the inotify events that are waiting to be processed.
	maxQueue = 8 << 20
	// noticeOverhead is the memory overhead per queued notice, in bytes, excluding the file name.
	noticeOverhead = 48
	// readSize is how many bytes are read from the kernel at once. A notice consists of 16 bytes
	// and a name of up to 256 bytes, including its NUL byte (inotify(7)).
	readSize = 64 << 10
)

// inotifyNotice is an inotify event.
type inotifyNotice struct {
	wd     int
	mask   uint32
	cookie uint32
	name   string
}

// changesDirTree reports whether the notice says that a directory was created, deleted or moved. After
// such a change, the name can lead to a different directory.
func (n inotifyNotice) changesDirTree() bool {
	return n.mask&unix.IN_ISDIR != 0 && n.mask&(unix.IN_CREATE|unix.IN_DELETE|unix.IN_MOVED_FROM|unix.IN_MOVED_TO) != 0
}

// dirEntryKey is a name in a watched directory. Over time, the name can lead to different directories.
type dirEntryKey struct {
	wd   int
	name string
}

// inotifyQueue owns an inotify instance and buffers its events in order. A goroutine reads the events as they arrive,
// so the kernel's own queue stays short even if processing is slow.
type inotifyQueue struct {
	file    *os.File // the inotify instance, as a non-blocking file
	fd      int
	arrived chan struct{} // signals that new notices are queued

	mu                sync.Mutex
	notices           []inotifyNotice
	head              int
	dequeuedCount     uint64 // number of notices that were removed from the queue
	queuedBytes       int
	dirChangesByEntry map[dirEntryKey]int // for each name, how many queued notices create, delete or move a directory
	err               error
	buf               []byte
	readerDone        chan struct{}
}

func newInotifyQueue() (*inotifyQueue, error) {
	fd, err := unix.InotifyInit1(unix.IN_NONBLOCK | unix.IN_CLOEXEC)
	if err != nil {
		return nil, err
	}

	q := &inotifyQueue{fd: fd, file: os.NewFile(uintptr(fd), "inotify"), arrived: make(chan struct{}, 1), dirChangesByEntry: map[dirEntryKey]int{},
		buf: make([]byte, readSize), readerDone: make(chan struct{})}
	conn, err := q.file.SyscallConn()
	if err != nil {
		q.file.Close()
		return nil, err
	}

	go func() {
		defer close(q.readerDone)
		for q.awaitAndDrain(conn.Read) {
			select {
			case q.arrived <- struct{}{}:
			default:
			}
		}
	}()

	return q, nil
}

// awaitAndDrain waits until notices have arrived and reads them. It returns false if the queue is
// closed or has failed.
func (q *inotifyQueue) awaitAndDrain(read func(func(uintptr) bool) error) bool {
	more := false
	err := read(func(uintptr) bool {
		n, err := q.drainKernelQueue()
		more = err == nil
		return n > 0 || err != nil
	})
	if err != nil { // the queue was closed
		return false
	}

	if !more {
		select {
		case q.arrived <- struct{}{}:
		default:
		}
	}

	return more
}

// drainKernelQueue moves all pending inotify events from the kernel to this queue. If it fails, it sets q.err.
func (q *inotifyQueue) drainKernelQueue() (int, error) {
	q.mu.Lock()
	defer q.mu.Unlock()

	took := 0
	for q.err == nil {
		n, err := unix.Read(q.fd, q.buf)
		switch {
		case errors.Is(err, unix.EINTR):
			continue
		case errors.Is(err, unix.EAGAIN):
			return took, nil
		case err != nil:
			q.err = err
		case q.queuedBytes > maxQueue:
			q.err = overflowError{wire.OverflowKernel}
		default:
			q.parseAndEnqueue(q.buf[:n])
			took += n
		}
	}

	return took, q.err
}

// parseAndEnqueue adds the notices in b to the list.
func (q *inotifyQueue) parseAndEnqueue(b []byte) {
	for len(b) >= unix.SizeofInotifyEvent {
		size := unix.SizeofInotifyEvent + int64(binary.NativeEndian.Uint32(b[12:])) // an int can have 32 bits
		if size > int64(len(b)) {
			q.err = errors.New("the kernel returned an incomplete inotify event")
			return
		}
		name, _, _ := bytes.Cut(b[unix.SizeofInotifyEvent:size], []byte{0})
		q.add(inotifyNotice{int(int32(binary.NativeEndian.Uint32(b))), binary.NativeEndian.Uint32(b[4:]), binary.NativeEndian.Uint32(b[8:]), string(name)})
		b = b[size:]
	}
}

func (q *inotifyQueue) add(n inotifyNotice) {
	q.notices = append(q.notices, n)
	q.queuedBytes += noticeOverhead + len(n.name)
	if n.changesDirTree() {
		q.dirChangesByEntry[dirEntryKey{n.wd, n.name}]++
	}
}

// next removes and returns the first notice.
func (q *inotifyQueue) next() (n inotifyNotice, ok bool, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.head == len(q.notices) {
		return n, false, q.err
	}
	n = q.notices[q.head]
	q.remove(q.head)
	return n, true, nil
}

// takeMovedTo removes and returns a rename's second notice (IN_MOVED_TO). Both halves have the same cookie.
func (q *inotifyQueue) takeMovedTo(cookie uint32) (n inotifyNotice, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for i := q.head; i < len(q.notices) && i < q.head+maxPairDistance; i++ {
		if n = q.notices[i]; n.cookie == cookie && n.mask&unix.IN_MOVED_TO != 0 {
			q.remove(i)
			return n, true
		}
	}
	return inotifyNotice{}, false
}

// maxPairDistance is how many notices are searched for the IN_MOVED_TO that matches an IN_MOVED_FROM. The kernel
// queues the two back to back, so only concurrent events from other CPUs can separate them.
const maxPairDistance = 4096

func (q *inotifyQueue) remove(i int) {
	n := q.notices[i]
	q.queuedBytes -= noticeOverhead + len(n.name)
	if n.changesDirTree() {
		b := dirEntryKey{n.wd, n.name}
		if q.dirChangesByEntry[b]--; q.dirChangesByEntry[b] == 0 {
			delete(q.dirChangesByEntry, b)
		}
	}

	copy(q.notices[q.head+1:i+1], q.notices[q.head:i])
	q.notices[q.head] = inotifyNotice{}
	q.head++
	q.dequeuedCount++
	if q.head == len(q.notices) {
		q.notices, q.head = q.notices[:0], 0
		if cap(q.notices) > 1<<14 {
			q.notices = nil
		}
	} else if q.head > 1<<14 && q.head > len(q.notices)/2 {
		q.notices, q.head = append([]inotifyNotice(nil), q.notices[q.head:]...), 0
	}
}

// hasQueuedDirChange reports whether a queued notice creates, deletes or moves a directory with this name. If so,
// the name may now refer to a different directory.
func (q *inotifyQueue) hasQueuedDirChange(wd int, name string) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.dirChangesByEntry[dirEntryKey{wd, name}] > 0
}

// lastQueuedSeq returns the sequence number of the last notice in the queue, or 0 if it is empty.
func (q *inotifyQueue) lastQueuedSeq() uint64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.head == len(q.notices) {
		return 0
	}
	return q.dequeuedCount + uint64(len(q.notices)-q.head)
}

// lastDequeuedSeq returns the sequence number of the most recently dequeued notice.
func (q *inotifyQueue) lastDequeuedSeq() uint64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.dequeuedCount
}

func (q *inotifyQueue) close() {
	q.file.Close()
	<-q.readerDone
}
