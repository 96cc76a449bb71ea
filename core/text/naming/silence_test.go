package naming

import (
	"testing"
	"time"
)

func TestSilenceLabel(t *testing.T) {
	for value, want := range map[string]time.Duration{"90m": 90 * time.Minute, "3d": 72 * time.Hour, "0s": 0, "d": 0, "99999d": 0, "off": 0} {
		labels := map[string]string{SilenceLabel: value}
		if got, _ := AllowedSilence(labels); got != want {
			t.Errorf("%s: got %s, want %s", value, got, want)
		}
		if err := CheckLabels(labels); (err == nil) != (want > 0) {
			t.Errorf("%s: CheckLabels returns %v", value, err)
		}
	}
}
