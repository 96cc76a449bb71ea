package stdio

import "time"

// pollfd mirrors struct pollfd from poll(2).
type pollfd struct {
	fd              int32
	events, revents int16
}

// The events of poll(2).
const (
	pollIn   = 0x1
	pollOut  = 0x4
	pollNval = 0x20
)

// WaitReadable reports whether a file descriptor becomes readable in time. The end of the input counts too.
func WaitReadable(fd int, timeout time.Duration) bool {
	p := pollfd{fd: int32(fd), events: pollIn}
	for deadline := time.Now().Add(timeout); ; {
		poll(&p, max(time.Until(deadline), 0))
		if p.revents != 0 || !time.Now().Before(deadline) {
			return p.revents != 0
		}
	}
}

// awaitReady waits until a call that failed with EAGAIN is worth repeating.
func awaitReady(fd uintptr, events int16) {
	p := pollfd{fd: int32(fd), events: events}
	poll(&p, time.Minute)
	if p.revents&pollNval != 0 { // macOS cannot poll /dev/tty
		time.Sleep(10 * time.Millisecond)
	}
}
