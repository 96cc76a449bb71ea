package printable

import (
	"fmt"
	"time"
)

// Age formats a duration as one short word: 90s, 5m, 30h, 4d. A negative duration becomes 0s.
func Age(d time.Duration) string {
	switch {
	case d < 2*time.Minute:
		return fmt.Sprintf("%ds", max(0, d/time.Second))
	case d < 2*time.Hour:
		return fmt.Sprintf("%dm", d/time.Minute)
	case d < 48*time.Hour:
		return fmt.Sprintf("%dh", d/time.Hour)
	}
	return fmt.Sprintf("%dd", d/(24*time.Hour))
}

// Size formats a number of bytes as one word: 512MiB, 7.5GiB.
func Size(n int64) string {
	switch {
	case n < 1<<30:
		return fmt.Sprintf("%dMiB", n>>20)
	case n < 1<<40:
		return fmt.Sprintf("%.1fGiB", float64(n)/(1<<30))
	}
	return fmt.Sprintf("%.1fTiB", float64(n)/(1<<40))
}

// LocalTime formats a moment as all messages and tables do: in this computer's zone, and in a form that every flag accepts.
func LocalTime(t time.Time) string { return t.Local().Format(time.DateTime) }

// ReformatRFC3339 gives a time in RFC 3339 the form of LocalTime, in a zone. It returns any other text unchanged.
func ReformatRFC3339(text string, zone *time.Location) string {
	t, err := time.Parse(time.RFC3339, text)
	if err != nil {
		return text
	}
	return t.In(zone).Format(time.DateTime)
}
