package wire

import (
	"errors"
	"fmt"
	"strings"
	"time"
)

// FeatureWindows means that an agent understands Order.Window, or that a plane accepts OrderSubmission.Window.
const FeatureWindows = "windows"

// OrderOutsideWindow is the reason why an order waits for its DailyWindow.
const OrderOutsideWindow = "outside_window"

const minutesPerDay = 24 * 60

// DailyWindow is a part of every day, such as 02:00-04:00. It includes its start, excludes its end, and can span
// midnight. The zero value is always open.
type DailyWindow struct{ from, to int } // minutes since midnight

var errWindow = errors.New("a window has two different times of day, such as 02:00-04:00 or 22:30-01:00")

// ParseDailyWindow reads the format of DailyWindow.String. The end can also be 24:00.
func ParseDailyWindow(text string) (DailyWindow, error) {
	start, end, _ := strings.Cut(text, "-")
	if end == "24:00" {
		end = "00:00"
	}
	from, fromErr := time.Parse("15:04", start)
	to, toErr := time.Parse("15:04", end)
	if fromErr != nil || toErr != nil || from.Equal(to) {
		return DailyWindow{}, errWindow
	}
	return DailyWindow{minuteOfDay(from), minuteOfDay(to)}, nil
}

func minuteOfDay(t time.Time) int { return t.Hour()*60 + t.Minute() }

// IsZero reports whether there is no window.
func (w DailyWindow) IsZero() bool { return w == DailyWindow{} }

// String returns HH:MM-HH:MM, or "" for the zero value.
func (w DailyWindow) String() string {
	if w.IsZero() {
		return ""
	}
	return fmt.Sprintf("%02d:%02d-%02d:%02d", w.from/60, w.from%60, w.to/60, w.to%60)
}

// MarshalText implements encoding.TextMarshaler.
func (w DailyWindow) MarshalText() ([]byte, error) { return []byte(w.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (w *DailyWindow) UnmarshalText(text []byte) (err error) {
	*w = DailyWindow{}
	if len(text) > 0 {
		*w, err = ParseDailyWindow(string(text))
	}
	return err
}

// Open reports whether the window is open at this time, in the time's own location.
func (w DailyWindow) Open(local time.Time) bool { return w.OpensIn(local) == 0 }

// OpensIn returns the time until the window opens, or 0 if it is open. It does not foresee a change to or from summer time.
func (w DailyWindow) OpensIn(local time.Time) time.Duration {
	length := (w.to - w.from + minutesPerDay) % minutesPerDay
	sinceStart := (minuteOfDay(local) - w.from + minutesPerDay) % minutesPerDay
	if w.IsZero() || sinceStart < length {
		return 0
	}
	return time.Duration(minutesPerDay-sinceStart)*time.Minute - time.Duration(local.Second())*time.Second
}
