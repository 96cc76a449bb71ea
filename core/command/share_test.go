package command

import "testing"

func TestShareIsNumberOrPercentage(t *testing.T) {
	for text, want := range map[string]int{"7": 7, "0": 0, "20%": 2, "1%": 1, "100%": 14, "010%": 1} {
		var s CountOrPercent
		if err := s.Set(text); err != nil || s.Of(14) != want {
			t.Errorf("%s of 14 is %d, want %d: %v", text, s.Of(14), want, err)
		}
	}
	for _, text := range []string{"", "%", "0%", "101%", "-5%", "2.5%", "20%%", "many"} {
		if new(CountOrPercent).Set(text) == nil {
			t.Errorf("%q is accepted", text)
		}
	}
}

func FuzzPercentageStaysWithinTotal(f *testing.F) {
	f.Add("20%", uint16(14))
	f.Fuzz(func(t *testing.T, text string, total uint16) {
		var s CountOrPercent
		if s.Set(text) == nil && s.IsPercent && (s.Of(int(total)) < 1 || s.Of(int(total)) > max(1, int(total))) {
			t.Errorf("%s of %d is %d", text, total, s.Of(int(total)))
		}
	})
}
