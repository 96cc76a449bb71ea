package parsetime

import (
	"testing"
	"time"
	_ "time/tzdata"
)

func TestLocalTimeNeedsKnownZone(t *testing.T) {
	for tz, known := range map[string]bool{
		"": true, "UTC": true, "UTC0": true, "Asia/Tokyo": true, ":Asia/Tokyo": true,
		"JST-9": false, "Asia/Tokio": false, "UTC+2": false, "CET-1CEST,M3.5.0,M10.5.0/3": false, ":/no/such/zone": false,
	} {
		t.Setenv("TZ", tz)
		if _, err := Parse("2027-01-31 02:00", time.UTC); (err == nil) != known {
			t.Errorf("TZ=%s: %v", tz, err)
		}
		got, err := Parse("2027-01-31T02:00+09:00", time.UTC)
		if err != nil || !got.Equal(time.Date(2027, 1, 30, 17, 0, 0, 0, time.UTC)) {
			t.Errorf("TZ=%s, with an offset: %v, %v", tz, got, err)
		}
	}
}

func FuzzParse(f *testing.F) {
	for _, seed := range []string{"2027-01-31", "2027-01-31 22:00", "2027-01-31T22:00:00Z", "soon"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		loose, looseErr := Parse(text, time.UTC)
		unique, err := ParseUnambiguous(text, time.UTC)
		if (err == nil) != (looseErr == nil) || !loose.Equal(unique) {
			t.Errorf("UTC has no change of the clocks, but %q gives %v and %v, %v", text, loose, unique, err)
		}
	})
}
