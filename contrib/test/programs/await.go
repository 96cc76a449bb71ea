package programs

import "time"

// Await calls ok() until it returns true, and reports whether that happened within the limit. It pauses longer after
// a slow call, so that an expensive ok() does not take CPU time from the awaited work.
func Await(limit time.Duration, ok func() bool) bool {
	for end := time.Now().Add(limit); ; {
		began := time.Now()
		if ok() {
			return true
		}
		if began.After(end) {
			return false
		}
		time.Sleep(10*time.Millisecond + min(8*time.Since(began), 250*time.Millisecond))
	}
}
