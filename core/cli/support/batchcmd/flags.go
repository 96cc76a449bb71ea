package batchcmd

import (
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/workstation/batch/orderspec"
)

// SchedulingFlags returns --window, --not-before and --expires.
func SchedulingFlags(w *orderspec.TimingFlags) command.Flags {
	return command.Flags{
		command.String(&w.DailyWindow, "window", "",
			"start only during these `HOURS` in the machine's local time, such as 02:00-04:00 or 'sun 02:00-04:00', or \"any\"").TrackSet(&w.DailyWindowSet),
		command.String(&w.NotBefore, "not-before", "", "do not start before `TIME`, such as 2h or 2027-01-31T22:00").TrackSet(&w.NotBeforeSet),
		ExpiresFlag(w),
	}
}

// ExpiresFlag returns --expires.
func ExpiresFlag(w *orderspec.TimingFlags) command.Flag {
	return command.String(&w.Expires, "expires", "",
		"drop the order if the machine has not fetched it by `TIME` (default: 7d, or 30d for a release; maximum: 30d)").TrackSet(&w.ExpiresSet)
}

// WithEachFlag returns --with-each.
func WithEachFlag(into *bool) command.Flag {
	return command.Bool(into, "with-each", "also send per-machine files (--each) to machines whose identity is unconfirmed")
}
