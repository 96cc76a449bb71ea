package cli

import (
	"testing"
	"time"
)

func TestCertificateLifeIsAtMostTwoDays(t *testing.T) { // R27
	for life, want := range map[time.Duration]bool{time.Hour - 1: false, time.Hour: true, 48 * time.Hour: true, 48*time.Hour + 1: false} {
		if err := certificateLife(life, 0); (err == nil) != want {
			t.Errorf("%v: got %v", life, err)
		}
	}
}
