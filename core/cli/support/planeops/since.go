package planeops

import (
	"errors"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/text/parseduration"
	"fleet.example/fleet/core/text/parsetime"
	"fleet.example/fleet/core/text/phrase"
)

// ParseSince returns the past time that the value of --since names, as a duration before now or in RFC 3339. It returns
// the zero time for "".
func ParseSince(value string, now time.Time) (time.Time, error) {
	since, err := ParseTime("--since", value, now)
	if err == nil && since.After(now) {
		err = fault.Usagef("--since: %s is in the future", phrase.Sanitize(value))
	}
	return since, err
}

// ParseTime parses the value of a flag: a date, a timestamp, or a duration such as "2d" (two days ago). For "", it returns the zero time.
func ParseTime(flag, text string, now time.Time) (time.Time, error) {
	if text == "" {
		return time.Time{}, nil
	}
	if d, err := parseduration.Parse(text); err == nil {
		return now.Add(-d), nil
	}

	t, err := parsetime.Parse(text, time.Local)
	if errors.Is(err, parsetime.ErrFormat) {
		return time.Time{}, fault.Usagef("%s: %q is neither a duration such as 2d nor a time such as 2026-01-31T08:00:00Z", flag, phrase.Sanitize(text))
	}
	if err != nil {
		return time.Time{}, fault.Usagef("%s: %w", flag, err)
	}

	return t, nil
}

// ParseSinceFilter is ParseSince for a list, in which a duration of 0 means no limit.
func ParseSinceFilter(value string, now time.Time) (time.Time, error) {
	since, err := ParseSince(value, now)
	if since.Equal(now) {
		return time.Time{}, err
	}
	return since, err
}
