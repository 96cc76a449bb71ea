package wire

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// OrderOutsideWindow is the reason why an order waits for its DailyWindow.
const OrderOutsideWindow = "outside_window"

// OrderWindowMissed accompanies OrderOutsideWindow if a window has closed while the machine was busy or blocked.
const OrderWindowMissed = "window_missed"

const (
	minutesPerDay = 24 * 60
	maxWindowText = 100
	everyDay      = 1<<7 - 1
)

// DailyWindow is a part of every day, such as "02:00-04:00", or of some weekdays, such as "sat,sun 02:00-04:00". It includes
// its start and excludes its end. If it spans midnight, the weekday is that of its start. The zero value is always open.
type DailyWindow string

var errWindow = errors.New("a window must be a time range (with different start and end), weekdays, or both, such as 02:00-04:00, sun or 'mon-fri 22:30-01:00'")

var weekdayNames = []string{"monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"}

// parsedWindow is a parsed DailyWindow.
type parsedWindow struct {
	weekdayMask                  uint8 // one bit for each of weekdayNames
	startMinute, durationMinutes int   // in minutes
}

// ParseDailyWindow returns a window in the form [DAY,DAY ]HH:MM-HH:MM. The text can have ranges of days, hours of one
// digit, the end 24:00, or the spelling of LabelValue. Days without hours are whole days.
func ParseDailyWindow(text string) (DailyWindow, error) {
	s, err := DailyWindow(text).parse()
	if err != nil {
		return "", err
	}

	to := (s.startMinute + s.durationMinutes) % minutesPerDay
	hours := fmt.Sprintf("%02d:%02d-%02d:%02d", s.startMinute/60, s.startMinute%60, to/60, to%60)
	if s.weekdayMask == everyDay {
		return DailyWindow(hours), nil
	}

	var days []string
	for i, name := range weekdayNames {
		if s.weekdayMask&(1<<i) != 0 {
			days = append(days, name[:3])
		}
	}

	if s.durationMinutes == minutesPerDay {
		return DailyWindow(strings.Join(days, ",")), nil
	}

	return DailyWindow(strings.Join(days, ",") + " " + hours), nil
}

func (w DailyWindow) parse() (parsedWindow, error) {
	if len(w) > maxWindowText {
		return parsedWindow{}, errWindow
	}

	words := strings.FieldsFunc(strings.ToLower(string(w)), func(r rune) bool { return r == ' ' || r == ',' || r == '.' })
	s := parsedWindow{durationMinutes: minutesPerDay}
	for i, word := range words {
		days := parseWeekdays(word)
		s.weekdayMask |= days
		if days != 0 {
			continue
		}
		s.startMinute, s.durationMinutes = parseTimeRange(word)
		if s.durationMinutes == 0 || i < len(words)-1 {
			return parsedWindow{}, errWindow
		}
	}

	s.weekdayMask = cmp.Or(s.weekdayMask, everyDay)
	if s.weekdayMask == everyDay && s.durationMinutes == minutesPerDay {
		return parsedWindow{}, errWindow
	}

	return s, nil
}

// parseWeekdays reads a day, or a range such as fri-mon. It returns 0 for any other word.
func parseWeekdays(word string) (days uint8) {
	first, last, isRange := strings.Cut(word, "-")
	if !isRange {
		last = first
	}

	from, to := weekdayIndex(first), weekdayIndex(last)
	if from < 0 || to < 0 {
		return 0
	}

	for day := from; day != to; day = (day + 1) % 7 {
		days |= 1 << day
	}

	return days | 1<<to
}

func weekdayIndex(word string) int {
	return slices.IndexFunc(weekdayNames, func(name string) bool { return word == name || word == name[:3] })
}

// parseTimeRange returns minutes. The length is 0 if the word is not valid.
func parseTimeRange(word string) (from, length int) {
	first, last, _ := strings.Cut(word, "-")
	layout := "1504"
	if strings.Contains(word, ":") {
		layout = "15:04"
	}

	start, err := time.Parse(layout, first)
	if err != nil {
		return 0, 0
	}

	from = minuteOfDay(start)
	if last == "24:00" || last == "2400" {
		return from, minutesPerDay - from
	}

	end, err := time.Parse(layout, last)
	if err != nil {
		return 0, 0
	}

	return from, (minuteOfDay(end) - from + minutesPerDay) % minutesPerDay
}

func minuteOfDay(t time.Time) int { return t.Hour()*60 + t.Minute() }

// IsZero reports whether there is no window.
func (w DailyWindow) IsZero() bool { return w == "" }

func (w DailyWindow) String() string { return string(w) }

// LabelValue returns a result of ParseDailyWindow as the value of a label, such as sat.sun.0200-0400.
func (w DailyWindow) LabelValue() string {
	return strings.NewReplacer(":", "", ",", ".", " ", ".").Replace(string(w))
}

// Check returns an error unless the window is valid or zero.
func (w DailyWindow) Check() (err error) {
	if !w.IsZero() {
		_, err = w.parse()
	}
	return err
}

// IsOpen reports whether the window is open at this time, in the time's own location.
func (w DailyWindow) IsOpen(local time.Time) bool { return w.OpensIn(local) == 0 }

// OpensIn returns the time until the window opens, or 0 if it is open. It does not foresee a change to or from summer time.
func (w DailyWindow) OpensIn(local time.Time) time.Duration {
	if w.IsZero() {
		return 0
	}
	start, _ := w.currentOrNextOpening(local)
	return max(start, 0)
}

// ClosesIn returns the time until the present or next opening ends. The window must not be zero.
func (w DailyWindow) ClosesIn(local time.Time) time.Duration {
	_, end := w.currentOrNextOpening(local)
	return end
}

// currentOrNextOpening returns the first opening that has not ended, relative to a time.
func (w DailyWindow) currentOrNextOpening(local time.Time) (start, end time.Duration) {
	s, _ := w.parse() // a window that is not valid has no days, and never opens
	today := int(local.Weekday()-time.Monday) + 7
	for day := -1; day <= 7; day++ {
		minutes := day*minutesPerDay + s.startMinute - minuteOfDay(local)
		start = time.Duration(minutes)*time.Minute - time.Duration(local.Second())*time.Second
		end = start + time.Duration(s.durationMinutes)*time.Minute
		if end > 0 && s.weekdayMask&(1<<((today+day)%7)) != 0 {
			break
		}
	}
	return start, end
}
