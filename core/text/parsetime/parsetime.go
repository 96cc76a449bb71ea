// Package parsetime reads times as users type them. It never guesses a time zone, and must not know flags.
package parsetime

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"
)

// ErrFormat means that a text is not a time. The caller knows which other forms its flag accepts.
var ErrFormat = errors.New("not a time")

var (
	zonedLayouts = []string{time.RFC3339, "2006-01-02T15:04Z07:00"}
	localLayouts = []string{time.DateTime, "2006-01-02T15:04:05", "2006-01-02 15:04", "2006-01-02T15:04", time.DateOnly}
)

// Parse reads a time in the format of RFC 3339, or a date with an optional time in the given zone of this computer.
func Parse(text string, zone *time.Location) (time.Time, error) {
	if t, ok := parseAny(zonedLayouts, text, zone); ok {
		return t, nil
	}

	t, ok := parseAny(localLayouts, text, zone)
	if !ok {
		return t, ErrFormat
	}

	if tz := os.Getenv("TZ"); !isValidTZValue(tz) {
		return time.Time{}, fmt.Errorf("cannot find the time zone TZ=%q; set TZ to a name such as Asia/Tokyo, or add the offset, as in %s+09:00",
			tz, t.Format("2006-01-02T15:04"))
	}

	return t, nil
}

// ParseUnambiguous is like Parse, but refuses a local time that a change of the clocks skips or repeats. Package time would
// choose a moment without saying so.
func ParseUnambiguous(text string, zone *time.Location) (time.Time, error) {
	t, err := Parse(text, zone)
	typed, isLocal := parseAny(localLayouts, text, time.UTC)
	if err != nil || !isLocal {
		return t, err
	}

	moments := 0
	for shift := -2 * time.Hour; shift <= 2*time.Hour; shift += 30 * time.Minute {
		if t.Add(shift).Format(time.DateTime) == typed.Format(time.DateTime) {
			moments++
		}
	}

	if moments != 1 {
		return t, fmt.Errorf("%q is skipped or repeated by a clock change in this time zone; add the offset, as in %s", text, t.Format(time.RFC3339))
	}

	return t, nil
}

func parseAny(layouts []string, text string, zone *time.Location) (time.Time, bool) {
	for _, layout := range layouts {
		if t, err := time.ParseInLocation(layout, text, zone); err == nil {
			return t, true
		}
	}
	return time.Time{}, false
}

// isValidTZValue reports whether package time reads a value of TZ as date(1) does. It silently takes UTC for a mistyped
// name, and for a rule in the form of POSIX, such as JST-9.
func isValidTZValue(tz string) bool {
	name := strings.TrimPrefix(tz, ":")
	if slices.Contains([]string{"", "UTC0", "GMT", "GMT0", "Etc/UTC", "/etc/localtime"}, name) { // right even without zone files
		return true
	}
	if strings.HasPrefix(name, "/") {
		info, err := os.Stat(name)
		return err == nil && info.Mode().IsRegular()
	}
	_, err := time.LoadLocation(name)
	return err == nil
}
