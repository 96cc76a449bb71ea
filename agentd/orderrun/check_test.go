package orderrun

import (
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

func TestUndoOfRelease(t *testing.T) { // R47
	onKiosk(t, "is judged by the previous check", func(t *testing.T, k *kiosk) {
		k.checks = &ReleaseChecks{OwnVersion: &VerifyScript{}, PreviousVersion: &VerifyScript{}}
		k.verify = exits(1)
		k.expect(t, "1 undone verify", "script verify undo undo_verify")
	})

	onKiosk(t, "fails with the previous check", func(t *testing.T, k *kiosk) {
		k.checks = &ReleaseChecks{OwnVersion: &VerifyScript{}, PreviousVersion: &VerifyScript{}}
		k.script = exits(2)
		k.previousCheck = exits(1)
		k.expect(t, "2 undo_failed script", "script undo undo_verify")
	})

	onKiosk(t, "needs only the plane without a previous check", func(t *testing.T, k *kiosk) {
		k.checks = &ReleaseChecks{OwnVersion: &VerifyScript{}}
		k.verify = exits(1)
		k.expect(t, "1 undone verify", "script verify undo")
	})
}

func TestCheckIsTriedInItsPermanentForm(t *testing.T) { // R51
	for failures, warning := range []string{"", "", wire.WarningCheckNotKept} {
		onKiosk(t, "alone", func(t *testing.T, k *kiosk) {
			k.checks = &ReleaseChecks{OwnVersion: &VerifyScript{}}
			k.check = failsIf(func() bool { return k.count(stepCheck) <= failures })
			if r := k.finish(); r.ExitCode != 0 || r.Warning != warning {
				t.Errorf("after %d failures, the result is %+v", failures, r)
			}
		})
	}

	onKiosk(t, "with a service that has just crashed", func(t *testing.T, k *kiosk) {
		k.checks = &ReleaseChecks{OwnVersion: &VerifyScript{}}
		k.check = exits(1)
		k.verify = failsIf(func() bool { return k.count(stepCheck) > 0 })
		k.expect(t, "1 undone soak", "script verify check verify undo")
	})
}

// The kiosk's clock begins at 01:00.
func TestCommandWaitsForNextWindow(t *testing.T) {
	for window, wait := range map[string]time.Duration{"00:30-01:30": 0, "00:00-00:58": 0, "00:00-00:30": 23 * time.Hour} {
		onKiosk(t, window, func(t *testing.T, k *kiosk) {
			k.window, _ = wire.ParseDailyWindow(window)
			k.startBy = k.began.Add(48 * time.Hour)
			k.script = failsIf(func() bool { return k.age().Truncate(time.Minute) != wait })
			k.expect(t, "0", "script verify")
		})
	}

	onKiosk(t, "by the plane's clock too", func(t *testing.T, k *kiosk) {
		k.window, k.lag = "00:30-02:30", -time.Hour
		k.startBy = k.began.Add(48 * time.Hour)
		k.script = failsIf(func() bool { return k.age().Truncate(time.Minute) != 30*time.Minute })
		k.expect(t, "0", "script verify")
	})

	onKiosk(t, "and ends with its key", func(t *testing.T, k *kiosk) {
		k.window = "00:00-00:30"
		k.startBy = k.began.Add(48 * time.Hour)
		k.keyEnds = time.Hour
		k.expect(t, "125 "+wire.OrderAuthorEnded+" script", "")
	})

	onKiosk(t, "until the order expires", func(t *testing.T, k *kiosk) {
		k.window, _ = wire.ParseDailyWindow("00:00-00:30")
		k.startBy = k.began.Add(time.Hour)
		k.expect(t, "125 "+wire.OrderExpiredCode+" script", "")
	})
}
