package wire

import (
	"testing"
	"time"
)

func TestWindowOpensEveryDay(t *testing.T) {
	for _, c := range []struct {
		window, at string
		want       time.Duration
	}{
		{"02:00-04:00", "01:59:59", time.Second}, {"02:00-04:00", "02:00:00", 0}, {"02:00-04:00", "03:59:59", 0},
		{"2:00-4:00", "04:00:00", 22 * time.Hour}, {"22:30-01:00", "00:30:00", 0}, {"22:30-01:00", "12:30:00", 10 * time.Hour},
		{"22:00-24:00", "23:59:59", 0}, {"22:00-24:00", "00:00:00", 22 * time.Hour},
	} {
		w, err := ParseDailyWindow(c.window)
		at, _ := time.ParseInLocation(time.TimeOnly, c.at, time.FixedZone("", 5*3600+45*60))
		if got := w.OpensIn(at); err != nil || got != c.want {
			t.Errorf("%s at %s opens in %v, want %v: %v", c.window, c.at, got, c.want, err)
		}
	}
	for _, text := range []string{"", "02:00", "2-4", "02:00-02:00", "00:00-24:00", "25:00-01:00", "02:00-04:60", "02:00-04:00-05:00"} {
		if w, err := ParseDailyWindow(text); err == nil {
			t.Errorf("%q is read as %s", text, w)
		}
	}
}

func FuzzParseDailyWindow(f *testing.F) {
	f.Add("02:00-04:00")
	f.Add("2:30-24:00")
	f.Fuzz(func(t *testing.T, text string) {
		w, err := ParseDailyWindow(text)
		if again, _ := ParseDailyWindow(w.String()); again != w || (err != nil) != w.IsZero() {
			t.Errorf("%q is read as %s, and then as %s: %v", text, w, again, err)
		}
	})
}
