package wire

import (
	"encoding/json"
	"fmt"
	"time"
)

// Time is a time in a document: RFC 3339 in UTC, with exactly three fractional digits, so that
// times sort as text.
type Time struct{ time.Time }

// TimeOrNil converts t for use in a nullable JSON field. It returns nil for the zero time.
func TimeOrNil(t time.Time) *Time {
	if t.IsZero() {
		return nil
	}
	return &Time{t}
}

const (
	timeLayout  = "2006-01-02T15:04:05.000Z"
	shortLayout = "2006-01-02T15:04:05.999Z"
)

// DisplayLocal returns the time as printable.LocalTime does, or "-" for nil.
func (t *Time) DisplayLocal() string {
	if t == nil {
		return "-"
	}
	return t.Local().Format(time.DateTime)
}

// String formats the time for a program, without trailing zeros in the fraction.
func (t Time) String() string { return t.UTC().Format(shortLayout) }

// MarshalJSON implements json.Marshaler.
func (t Time) MarshalJSON() ([]byte, error) {
	// This function writes the same text as formatting with timeLayout. It is much faster, because package time has a
	// fast path for RFC3339.
	b := append(make([]byte, 0, len(timeLayout)+2), '"')
	b = t.UTC().AppendFormat(b, time.RFC3339)
	ms := t.Nanosecond() / 1e6
	return append(b[:len(b)-len("Z")], '.', byte('0'+ms/100), byte('0'+ms/10%10), byte('0'+ms%10), 'Z', '"'), nil
}

// UnmarshalJSON accepts any RFC 3339 time, and null.
func (t *Time) UnmarshalJSON(b []byte) error {
	if string(b) == "null" {
		return nil
	}
	if len(b) < 2 || b[0] != '"' || b[len(b)-1] != '"' {
		return fmt.Errorf("malformed time")
	}

	v, err := time.Parse(time.RFC3339Nano, string(b[1:len(b)-1]))
	if err != nil {
		return fmt.Errorf("malformed time")
	}

	t.Time = v
	return nil
}

// HashedTime is a time in a document that is hashed or signed. Its JSON omits trailing zeros in the fraction.
// This format must never change, because programs re-encode such documents to verify their hashes.
type HashedTime struct{ time.Time }

// String is like Time.String.
func (t HashedTime) String() string { return Time(t).String() }

// MarshalJSON implements json.Marshaler.
func (t HashedTime) MarshalJSON() ([]byte, error) {
	return []byte(t.UTC().Format(`"` + shortLayout + `"`)), nil
}

// UnmarshalJSON is like Time.UnmarshalJSON.
func (t *HashedTime) UnmarshalJSON(b []byte) error { return (*Time)(t).UnmarshalJSON(b) }

// TimeText is a timestamp kept as an unparsed string, so that a malformed value does not prevent the rest of a
// document from being decoded.
type TimeText string

// TimeTextOf returns t as text.
func TimeTextOf(t time.Time) TimeText { return TimeText(t.UTC().Format(timeLayout)) }

// MarshalJSON formats a valid RFC 3339 timestamp like Time.MarshalJSON. Any other string is written unchanged.
func (t TimeText) MarshalJSON() ([]byte, error) {
	if at, err := time.Parse(time.RFC3339, string(t)); err == nil {
		t = TimeTextOf(at)
	}
	return json.Marshal(string(t))
}
