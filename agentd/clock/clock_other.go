//go:build !linux || portable

package clock

import "time"

// Machine returns the clocks of this machine. On this system, sleep looks like a clock step, and
// the wall clock is always treated as synchronized.
func Machine() Source { return Fixed(time.Now) }
