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

func TestWindowOpensOnItsWeekdays(t *testing.T) {
	monday := time.Date(2027, 1, 4, 1, 0, 0, 0, time.FixedZone("", 9*3600)) // Sunday in UTC
	for _, c := range []struct {
		text, label string
		hours       time.Duration
	}{
		{"sun.0200-0400", "sun.0200-0400", 6*24 + 1},
		{"Sunday 22:00-2:00", "sun.2200-0200", 0},
		{"mon 22:00-02:00", "mon.2200-0200", 21},
		{"mon 00:00-01:00", "mon.0000-0100", 7*24 - 1},
		{"sat-mon,wed 02:00-04:00", "mon.wed.sat.sun.0200-0400", 1},
		{"tue 00:00-24:00", "tue", 23},
		{"mon", "mon", 0},
		{"mon-sun 02:00-04:00", "0200-0400", 1},
	} {
		w, err := ParseDailyWindow(c.text)
		if err != nil || w.LabelValue() != c.label || w.OpensIn(monday) != c.hours*time.Hour {
			t.Errorf("%s is %s, and opens in %v: %v", c.text, w.LabelValue(), w.OpensIn(monday), err)
		}
	}

	for _, w := range []DailyWindow{"son.0200-0400", "0200-0400.sun", "mon-sun", "sun-", "sun 02:00-02:00", "."} {
		if w.Check() == nil || w.IsOpen(monday) {
			t.Errorf("%q is accepted", w)
		}
	}
}

func FuzzParseDailyWindow(f *testing.F) {
	f.Add("02:00-04:00")
	f.Add("2:30-24:00")
	f.Add("fri-mon.wed.2200-0100")
	f.Fuzz(func(t *testing.T, text string) {
		w, err := ParseDailyWindow(text)
		if again, _ := ParseDailyWindow(w.String()); again != w || (err != nil) != w.IsZero() {
			t.Errorf("%q is read as %s, and then as %s: %v", text, w, again, err)
		}
	})
}
