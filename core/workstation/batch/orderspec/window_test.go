package orderspec

import (
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

var noon = time.Date(2027, 1, 31, 12, 0, 0, 0, time.FixedZone("", 2*60*60))

func window(notBefore, expires string) *TimingFlags {
	return &TimingFlags{NotBefore: notBefore, NotBeforeSet: notBefore != "", Expires: expires, ExpiresSet: expires != ""}
}

func TestNotBeforeHasThreeForms(t *testing.T) {
	for _, text := range []string{"10h", "2027-01-31 22:00", "2027-01-31T22:00:00", "2027-01-31T20:00:00Z", "2027-01-31T21:00+01:00"} {
		var w Work
		err := window(text, "").ParseInto(&w, noon)
		if err != nil || w.NotBefore.Sub(noon) != 10*time.Hour || w.Lifetime != 10*time.Hour+DefaultExpiry {
			t.Errorf("%q: ParseInto: got %+v, error %v; want a start in 10 hours with the usual expiry after it", text, w, err)
		}
	}
}

func TestImpossibleWindowIsRefused(t *testing.T) {
	for want, o := range map[string]*TimingFlags{
		"before its start time": window("2h", "1h"),
		"can be at most":        window("31d", ""),
		"must be in the future": window("", "2027-01-30"),
		"is in the past":        window("2027-01-31T02:00", "12h"),
		"omit --not-before":     window("2026-02-01", ""),
		"neither a duration":    window("tonight", ""),
	} {
		f := fault.Of(o.ParseInto(new(Work), noon))
		if f == nil || f.ExitStatus != fault.Usage || !strings.Contains(f.Msg+f.Hint, want) {
			t.Errorf("%+v: ParseInto: got %v, want a fault with exit fault.Usage and f.Msg + f.Hint containing %q", o, f, want)
		}
	}
}

func TestOpenWindowStartsAtOnce(t *testing.T) {
	for _, o := range []*TimingFlags{window("2027-01-31T02:00", "2027-01-31T14:00"), window("2027-01-31T11:59", ""), window("0", "")} {
		var w Work
		err := o.ParseInto(&w, noon)
		if err != nil || !w.NotBefore.IsZero() {
			t.Errorf("%+v: ParseInto: got %+v, error %v; want an immediate start", o, w, err)
		}
	}
}

func TestRetryStaysInWindow(t *testing.T) {
	var first Work
	if err := window("1h", "3h").ParseInto(&first, noon); err != nil {
		t.Fatal(err)
	}

	inside := first
	if err := window("", "").ParseInto(&inside, noon.Add(2*time.Hour)); err != nil || !inside.ValidUntil.Equal(noon.Add(3*time.Hour)) {
		t.Errorf("inside the window: %+v, %v", inside, err)
	}

	late := first
	if err := window("", "").ParseInto(&late, noon.Add(4*time.Hour)); err == nil {
		t.Errorf("a retry after the window is accepted: %+v", late)
	}

	if err := window("", "1d").ParseInto(&late, noon.Add(4*time.Hour)); err != nil || !late.ValidUntil.IsZero() || late.Lifetime != 24*time.Hour {
		t.Errorf("with a new --expires: %+v, %v", late, err)
	}
}

func FuzzWindow(f *testing.F) {
	f.Add("8h", "10h")
	f.Add("2027-02-01", "65535d")
	f.Add("0001-01-01T00:00:00Z", "2027-02-01 03:00")

	f.Fuzz(func(t *testing.T, notBefore, expires string) {
		var w Work
		if window(notBefore, expires).ParseInto(&w, noon) != nil {
			return
		}
		if w.Lifetime <= 0 || w.Lifetime > wire.MaxOrderLifetime || !w.NotBefore.Before(noon.Add(w.Lifetime)) {
			t.Errorf("window: got %+v, want a life within the limit that outlasts its start", w)
		}
	})
}

func TestLocalTimeMustNameOneMoment(t *testing.T) {
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Skip("this computer has no time zones:", err)
	}

	for text, valid := range map[string]bool{
		"2027-03-28T02:30": false, "2027-10-31 02:30": false,
		"2027-03-28T03:00": true, "2027-10-31 03:00": true, "2027-10-31": true, "2027-10-31T02:30+02:00": true,
	} {
		if _, _, err := parseTime(text, time.Now().In(berlin)); (err == nil) != valid {
			t.Errorf("%s: parseTime: got %v, want an error unless the time names one moment", text, err)
		}
	}
}
