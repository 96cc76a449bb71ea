//go:build !portable

package clock

import (
	"syscall"
	"time"
	"unsafe"
)

// SystemSource returns the clocks of this machine.
func SystemSource() Source {
	began := time.Now()
	return Source{
		Read: func() Reading {
			now := time.Now()
			return Reading{Wall: now.Round(0), Mono: now.Sub(began), SinceBoot: sinceBoot()}
		},
		Synced: isSynced,
	}
}

// clockBoottime is CLOCK_BOOTTIME of clock_gettime(2).
const clockBoottime = 7

func sinceBoot() time.Duration {
	var ts syscall.Timespec
	if _, _, e := syscall.Syscall(syscall.SYS_CLOCK_GETTIME, clockBoottime, uintptr(unsafe.Pointer(&ts)), 0); e != 0 {
		return 0
	}
	return time.Duration(ts.Nano())
}

// staUnsync is STA_UNSYNC of adjtimex(2).
const staUnsync = 0x40

// isSynced reports whether the kernel considers the wall clock synchronized. The call needs no
// privileges.
func isSynced() bool {
	var tx syscall.Timex
	if _, err := syscall.Adjtimex(&tx); err != nil {
		return true // the status is unavailable, so do not make the caller wait
	}
	return isDisciplined(&tx)
}

// unsyncedMaxError is the Maxerror that the kernel reports for an unsynchronized clock, in microseconds.
const unsyncedMaxError = 16_000_000

// isDisciplined reports whether a time service has synchronized the clock. Testing STA_UNSYNC is not enough:
// unless its rtcsync option is on, chrony leaves that flag set and only lowers the maximum error (see
// set_sync_status in chrony's sys_timex.c).
func isDisciplined(tx *syscall.Timex) bool {
	return tx.Status&staUnsync == 0 || tx.Maxerror < unsyncedMaxError
}
