package wire

import (
	"errors"
	"fmt"
	"strings"
	"time"
)

// OrderOutsideWindow is the reason why an order waits for its DailyWindow.
const OrderOutsideWindow = "outside_window"

const minutesPerDay = 24 * 60

// DailyWindow is a part of every day, such as 02:00-04:00. It includes its start, excludes its end, and can span
// midnight. The zero value is always open.
type DailyWindow string

var errWindow = errors.New("a window has two different times of day, such as 02:00-04:00 or 22:30-01:00")

// ParseDailyWindow returns a window in the form HH:MM-HH:MM. The text can have hours of one digit, and end with 24:00.
func ParseDailyWindow(text string) (DailyWindow, error) {
	from, to, err := DailyWindow(text).bounds()
	if err != nil {
		return "", err
	}
	return DailyWindow(fmt.Sprintf("%02d:%02d-%02d:%02d", from/60, from%60, to/60, to%60)), nil
}

// bounds returns minutes since midnight.
func (w DailyWindow) bounds() (from, to int, err error) {
	first, last, _ := strings.Cut(string(w), "-")
	if last == "24:00" {
		last = "00:00"
	}
	start, startErr := time.Parse("15:04", first)
	end, endErr := time.Parse("15:04", last)
	if startErr != nil || endErr != nil || start.Equal(end) {
		return 0, 0, errWindow
	}
	return minuteOfDay(start), minuteOfDay(end), nil
}

func minuteOfDay(t time.Time) int { return t.Hour()*60 + t.Minute() }

// IsZero reports whether there is no window.
func (w DailyWindow) IsZero() bool { return w == "" }

func (w DailyWindow) String() string { return string(w) }

// Check returns an error unless the window is valid or zero.
func (w DailyWindow) Check() (err error) {
	if !w.IsZero() {
		_, _, err = w.bounds()
	}
	return err
}

// Open reports whether the window is open at this time, in the time's own location.
func (w DailyWindow) Open(local time.Time) bool { return w.OpensIn(local) == 0 }

// OpensIn returns the time until the window opens, or 0 if it is open. It does not foresee a change to or from summer time.
func (w DailyWindow) OpensIn(local time.Time) time.Duration {
	if w.IsZero() {
		return 0
	}
	from, to, _ := w.bounds() // a window that is not valid has no length
	length := (to - from + minutesPerDay) % minutesPerDay
	sinceStart := (minuteOfDay(local) - from + minutesPerDay) % minutesPerDay
	if sinceStart < length {
		return 0
	}
	return time.Duration(minutesPerDay-sinceStart)*time.Minute - time.Duration(local.Second())*time.Second
}
