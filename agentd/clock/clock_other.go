//go:build !linux || portable

package clock

import "time"

// SystemSource returns the clocks of this machine. On this system, sleep looks like a clock step, and
// the wall clock is always treated as synchronized.
func SystemSource() Source { return WallOnlySource(time.Now) }
