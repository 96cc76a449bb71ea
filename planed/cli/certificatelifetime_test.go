package cli

import (
	"testing"
	"time"
)

func TestCertificateLifetimeIsAtMostTwoDays(t *testing.T) { // R27
	for lifetime, want := range map[time.Duration]bool{time.Hour - 1: false, time.Hour: true, 48 * time.Hour: true, 48*time.Hour + 1: false} {
		if err := checkCertificateLifetime(lifetime, 0); (err == nil) != want {
			t.Errorf("%v: got %v", lifetime, err)
		}
	}
}
