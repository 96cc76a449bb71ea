package fault

import "testing"

func TestForHostLeavesNoUnexplainedWord(t *testing.T) {
	const both = "run fleet install HOST; without SSH, run the bundle again"
	for _, c := range []struct{ remedy, host, want string }{
		{both, "dana@box", "run fleet install dana@box; without SSH, run the bundle again"},
		{both, "", "without SSH, run the bundle again"},
		{"run fleet install HOST", "", "run fleet install HOST (HOST is the machine's SSH destination)"},
		{"free some space", "", "free some space"},
	} {
		if got := ForHost(c.remedy, c.host); got != c.want {
			t.Errorf("ForHost(%q, %q) = %q, want %q", c.remedy, c.host, got, c.want)
		}
	}
}
