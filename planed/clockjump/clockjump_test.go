package clockjump

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"
)

const twoYears = 2 * 365 * 24 * time.Hour

// hoursUntilTrust runs a plane whose clock is off by the given time, and restarts it every ten hours.
func hoursUntilTrust(file string, off time.Duration) (hours int) {
	for {
		g := Open(file, time.Now().Add(off))
		for range 10 {
			if g.CheckClockTrusted(time.Now().Add(off)) {
				return hours
			}
			time.Sleep(time.Hour)
			hours++
		}
		g.CheckClockTrusted(time.Now().Add(off))
	}
}

func TestJumpIsTrustedOnlyAfterRunningThatLong(t *testing.T) {
	for off, want := range map[time.Duration]int{time.Hour: 0, 15 * time.Hour: 15, twoYears: 168, -twoYears: 168} {
		synctest.Test(t, func(t *testing.T) {
			file := filepath.Join(t.TempDir(), "clock.json")
			Open(file, time.Now()).CheckClockTrusted(time.Now())
			if got := hoursUntilTrust(file, off); got != want {
				t.Errorf("a jump by %s is trusted after %d hours, want %d", off, got, want)
			}
		})
	}
}

func TestCorrectedClockIsTrustedAtOnce(t *testing.T) {
	file := filepath.Join(t.TempDir(), "clock.json")
	if err := os.WriteFile(file, []byte(`{"trusted":`), 0o600); err != nil {
		t.Fatal(err)
	}
	if Open(file, time.Now()).CheckClockTrusted(time.Now().Add(twoYears)) {
		t.Error("a jump is trusted if the file is damaged")
	}
	if !Open(file, time.Now().Add(twoYears)).CheckClockTrusted(time.Now()) {
		t.Error("the corrected clock is not trusted")
	}
}
