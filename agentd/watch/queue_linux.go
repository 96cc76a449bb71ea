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
	// noticeCost is the memory overhead per queued notice, in bytes, excluding the file name.
	noticeCost = 48
	// readSize is how many bytes are read from the kernel at once. A notice consists of 16 bytes
	// and a name of up to 256 bytes, including its NUL byte (inotify(7)).
	readSize = 64 << 10
)

// notice is an inotify event.
type notice struct {
	wd     int
	mask   uint32
	cookie uint32
	name   string
}

// structural reports whether the notice says that a directory was created, deleted or moved. After
// such a change, the name can lead to a different directory.
func (n notice) structural() bool {
	return n.mask&unix.IN_ISDIR != 0 && n.mask&(unix.IN_CREATE|unix.IN_DELETE|unix.IN_MOVED_FROM|unix.IN_MOVED_TO) != 0
}

// binding is a name in a watched directory. Over time, the name can lead to different directories.
type binding struct {
	wd   int
	name string
}

// queue owns an inotify instance and buffers its events in order. A goroutine reads the events as they arrive,
// so the kernel's own queue stays short even if processing is slow.
type queue struct {
	file    *os.File // the inotify instance, as a non-blocking file
	fd      int
	arrived chan struct{} // signals that new notices are queued

	mu       sync.Mutex
	list     []notice
	head     int
	taken    uint64 // number of notices that were removed from the queue
	bytes    int
	bindings map[binding]int // for each name, how many queued notices create, delete or move a directory
	err      error
	buf      []byte
	done     chan struct{}
}

func newQueue() (*queue, error) {
	fd, err := unix.InotifyInit1(unix.IN_NONBLOCK | unix.IN_CLOEXEC)
	if err != nil {
		return nil, err
	}

	q := &queue{fd: fd, file: os.NewFile(uintptr(fd), "inotify"), arrived: make(chan struct{}, 1), bindings: map[binding]int{},
		buf: make([]byte, readSize), done: make(chan struct{})}
	conn, err := q.file.SyscallConn()
	if err != nil {
		q.file.Close()
		return nil, err
	}

	go func() {
		defer close(q.done)
		for q.collect(conn.Read) {
			select {
			case q.arrived <- struct{}{}:
			default:
			}
		}
	}()

	return q, nil
}

// collect waits until notices have arrived and reads them. It returns false if the queue is
// closed or has failed.
func (q *queue) collect(read func(func(uintptr) bool) error) bool {
	more := false
	err := read(func(uintptr) bool {
		n, err := q.drain()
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

// drain moves all pending inotify events from the kernel to this queue. If it fails, it sets q.err.
func (q *queue) drain() (int, error) {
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
		case q.bytes > maxQueue:
			q.err = overflow{wire.OverflowKernel}
		default:
			q.parse(q.buf[:n])
			took += n
		}
	}

	return took, q.err
}

// parse adds the notices in b to the list.
func (q *queue) parse(b []byte) {
	for len(b) >= unix.SizeofInotifyEvent {
		size := unix.SizeofInotifyEvent + int64(binary.NativeEndian.Uint32(b[12:])) // an int can have 32 bits
		if size > int64(len(b)) {
			q.err = errors.New("the kernel returned an incomplete inotify event")
			return
		}
		name, _, _ := bytes.Cut(b[unix.SizeofInotifyEvent:size], []byte{0})
		q.add(notice{int(int32(binary.NativeEndian.Uint32(b))), binary.NativeEndian.Uint32(b[4:]), binary.NativeEndian.Uint32(b[8:]), string(name)})
		b = b[size:]
	}
}

func (q *queue) add(n notice) {
	q.list = append(q.list, n)
	q.bytes += noticeCost + len(n.name)
	if n.structural() {
		q.bindings[binding{n.wd, n.name}]++
	}
}

// next removes and returns the first notice.
func (q *queue) next() (n notice, ok bool, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.head == len(q.list) {
		return n, false, q.err
	}
	n = q.list[q.head]
	q.remove(q.head)
	return n, true, nil
}

// pair removes and returns a rename's second notice (IN_MOVED_TO). Both halves have the same cookie.
func (q *queue) pair(cookie uint32) (n notice, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for i := q.head; i < len(q.list) && i < q.head+maxPairDistance; i++ {
		if n = q.list[i]; n.cookie == cookie && n.mask&unix.IN_MOVED_TO != 0 {
			q.remove(i)
			return n, true
		}
	}
	return notice{}, false
}

// maxPairDistance is how many notices are searched for the IN_MOVED_TO that matches an IN_MOVED_FROM. The kernel
// queues the two back to back, so only concurrent events from other CPUs can separate them.
const maxPairDistance = 4096

func (q *queue) remove(i int) {
	n := q.list[i]
	q.bytes -= noticeCost + len(n.name)
	if n.structural() {
		b := binding{n.wd, n.name}
		if q.bindings[b]--; q.bindings[b] == 0 {
			delete(q.bindings, b)
		}
	}

	copy(q.list[q.head+1:i+1], q.list[q.head:i])
	q.list[q.head] = notice{}
	q.head++
	q.taken++
	if q.head == len(q.list) {
		q.list, q.head = q.list[:0], 0
		if cap(q.list) > 1<<14 {
			q.list = nil
		}
	} else if q.head > 1<<14 && q.head > len(q.list)/2 {
		q.list, q.head = append([]notice(nil), q.list[q.head:]...), 0
	}
}

// hasStructural reports whether a queued notice creates, deletes or moves a directory with this name. If so,
// the name may now refer to a different directory.
func (q *queue) hasStructural(wd int, name string) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.bindings[binding{wd, name}] > 0
}

// lastQueued returns the sequence number of the last notice in the queue, or 0 if it is empty.
func (q *queue) lastQueued() uint64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.head == len(q.list) {
		return 0
	}
	return q.taken + uint64(len(q.list)-q.head)
}

// lastTaken returns the sequence number of the most recently dequeued notice.
func (q *queue) lastTaken() uint64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.taken
}

func (q *queue) close() {
	q.file.Close()
	<-q.done
}
