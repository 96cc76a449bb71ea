package orderrun

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/contrib/test/golden"
	"fleet.example/fleet/core/protocol/wire"
)

func TestVerification(t *testing.T) { // R47
	onKiosk(t, "is tried every five seconds", func(t *testing.T, k *kiosk) {
		k.phases.Undo = nil
		k.verify = failsIf(func() bool { return k.age() < 19*time.Second })
		k.expect(t, "0", "script verify")
		if k.count("verify") != 5 || k.age() != 21*time.Second {
			t.Errorf("%d tries in %v", k.count("verify"), k.age())
		}
	})

	onKiosk(t, "gets a minute for each try", func(t *testing.T, k *kiosk) {
		k.phases.WithinS = 150
		k.phases.Undo = nil
		k.verify = hangs
		k.expect(t, "1 unverified verify", "script verify")
		if k.count("verify") != 3 || k.age().Truncate(time.Second) != 150*time.Second {
			t.Errorf("%d tries in %v", k.count("verify"), k.age())
		}
	})

	onKiosk(t, "needs the plane", func(t *testing.T, k *kiosk) {
		k.offline = k.isChanged
		k.expect(t, "1 undone verify", "script undo verify")
	})

	onKiosk(t, "needs the plane also without a script", func(t *testing.T, k *kiosk) {
		k.phases = wire.OrderPhases{WithinS: 60}
		k.offline = k.isChanged
		k.expect(t, "1 unverified verify", "script")
	})

	onKiosk(t, "outlasts a short outage of the plane", func(t *testing.T, k *kiosk) {
		k.offline = func() bool { return k.age() < 40*time.Second }
		k.expect(t, "0", "script verify")
	})

	onKiosk(t, "begins again after a sleep", func(t *testing.T, k *kiosk) {
		k.verify = failsIf(func() bool {
			k.asleep = k.count("verify") == 10
			return k.age() < 90*time.Second
		})
		k.expect(t, "0", "script verify")
	})

	onKiosk(t, "fails at the third unplanned boot", func(t *testing.T, k *kiosk) {
		k.verify = func(context.Context) int {
			if k.changed {
				panic(down{})
			}
			return 0
		}
		k.expect(t, "1 undone verify", "script verify undo verify")
		if k.boots != 3 {
			t.Errorf("%d boots", k.boots)
		}
	})
}

func TestSoak(t *testing.T) { // R47
	onKiosk(t, "lasts its time", func(t *testing.T, k *kiosk) {
		k.phases.SoakS = 120
		k.expect(t, "0", "script verify")
		if k.count("verify") != 25 || k.age().Truncate(time.Second) != 121*time.Second {
			t.Errorf("%d tries in %v", k.count("verify"), k.age())
		}
	})

	onKiosk(t, "ends at the first failure", func(t *testing.T, k *kiosk) {
		k.phases.SoakS = 120
		k.verify = failsIf(func() bool { return k.count("verify") == 12 })
		k.expect(t, "1 undone soak", "script verify undo verify")
	})

	onKiosk(t, "ends with the plane", func(t *testing.T, k *kiosk) {
		k.phases.SoakS = 120
		k.offline = func() bool { return k.changed && k.age() > time.Minute }
		k.expect(t, "1 undone soak", "script verify undo verify")
	})

	onKiosk(t, "begins again after a sleep that has spoilt a try", func(t *testing.T, k *kiosk) {
		k.phases.SoakS = 120
		k.verify = failsIf(func() bool {
			k.asleep = k.count("verify") == 20
			return k.asleep
		})
		k.expect(t, "0", "script verify")
		if k.count("verify") != 45 {
			t.Errorf("%d tries", k.count("verify"))
		}
	})

	onKiosk(t, "begins again after a shutdown that has stopped the service", func(t *testing.T, k *kiosk) {
		k.phases.SoakS = 120
		k.goesDownAt = time.Now().Add(time.Minute)
		k.verify = failsIf(k.shutdownUnderway)
		k.expect(t, "0", "script verify")
		if k.boots != 1 || k.age() < 3*time.Minute {
			t.Errorf("%d boots in %v", k.boots, k.age())
		}
	})
}

func TestLateDamageIsFound(t *testing.T) { // R47
	onKiosk(t, "15 seconds after the script", func(t *testing.T, k *kiosk) {
		k.phases.Verify = nil
		k.offline = func() bool { return k.changed && k.age() > 15*time.Second }
		k.expect(t, "1 undone soak", "script undo")
	})

	onKiosk(t, "15 seconds after the end of the boot", func(t *testing.T, k *kiosk) {
		k.phases = wire.OrderPhases{Reboot: true, WithinS: 300}
		k.bootTakes = 2 * time.Minute
		k.offline = func() bool { return k.age() > k.bootTakes+15*time.Second }
		k.expect(t, "1 unverified soak", "script reboot")
	})

	onKiosk(t, "unless the soak is shorter", func(t *testing.T, k *kiosk) {
		k.phases.SoakS = 1
		k.offline = func() bool { return k.age() > 3*time.Second }
		k.expect(t, "0", "script verify")
	})

	onKiosk(t, "but a boot gets only half of the time", func(t *testing.T, k *kiosk) {
		k.phases = wire.OrderPhases{Reboot: true, WithinS: 60}
		k.bootTakes = 1000 * time.Hour
		k.expect(t, "0", "script reboot")
		if k.age().Truncate(time.Second) != 45*time.Second {
			t.Errorf("it took %v", k.age())
		}
	})
}

func TestSilentDepotIsOnlyWarning(t *testing.T) { // R47
	onKiosk(t, "silent", func(t *testing.T, k *kiosk) {
		k.depotDown = true
		if r := k.finish(); *r != (shim.Result{Warning: wire.WarningDepotUnreachable}) || !k.changed {
			t.Errorf("the result is %+v after %q", r, k.events)
		}
	})
}

func TestRebootWaitsForInhibitor(t *testing.T) { // R47
	rebootsAfter := func(t *testing.T, k *kiosk, want time.Duration) {
		k.phases.Reboot = true
		k.expect(t, "0", "script reboot verify")
		if after := k.bootedAt.Sub(k.began); after < want || after > want+3*time.Second || !strings.Contains(k.output, "the till") {
			t.Errorf("the reboot came after %v, want %v and the holder's name\n%s", after, want, k.output)
		}
	}

	onKiosk(t, "until it ends", func(t *testing.T, k *kiosk) {
		k.inhibited = func() bool { return k.age() < 10*time.Minute }
		rebootsAfter(t, k, 10*time.Minute)
	})

	onKiosk(t, "for at most 15 minutes", func(t *testing.T, k *kiosk) {
		k.inhibited = func() bool { return true }
		rebootsAfter(t, k, 15*time.Minute)
	})

	onKiosk(t, "that comes right before the request", func(t *testing.T, k *kiosk) {
		k.inhibited = func() bool { return k.saved.PhaseStarts > 0 && k.age() < time.Minute }
		rebootsAfter(t, k, time.Minute)
	})

	onKiosk(t, "until a person stops the order", func(t *testing.T, k *kiosk) {
		k.phases.Reboot = true
		k.inhibited = k.isChanged
		time.AfterFunc(time.Minute, k.stop)
		k.expect(t, "143 undone reboot", "script undo reboot verify")
	})
}

func TestUndo(t *testing.T) { // R47
	onKiosk(t, "follows a script that fails", func(t *testing.T, k *kiosk) {
		k.script = exits(7)
		k.expect(t, "7 undone script", "script undo verify")
	})

	onKiosk(t, "fails", func(t *testing.T, k *kiosk) {
		k.script = exits(7)
		k.undo = exits(2)
		k.expect(t, "7 undo_failed script", "script undo")
	})

	onKiosk(t, "does not help", func(t *testing.T, k *kiosk) {
		k.verify = exits(1)
		k.expect(t, "1 undo_failed verify", "script verify undo verify")
	})

	onKiosk(t, "has a time limit of its own", func(t *testing.T, k *kiosk) {
		k.timeout = time.Hour
		k.script = hangs
		k.undo = hangs
		k.expect(t, "143 undo_failed script", "script undo")
		if k.age() != 2*time.Hour {
			t.Errorf("it took %v", k.age())
		}
	})

	onKiosk(t, "starts at most three times", func(t *testing.T, k *kiosk) {
		k.script = exits(7)
		k.undo = func(context.Context) int { panic(down{}) }
		k.expect(t, "7 undo_failed script", "script undo")
		if k.count("undo") != 3 {
			t.Errorf("%d starts", k.count("undo"))
		}
	})

	onKiosk(t, "starts again if a shutdown has made it fail", func(t *testing.T, k *kiosk) {
		k.script = exits(7)
		k.goesDownAt = time.Now().Add(time.Second)
		k.undo = failsIf(k.shutdownUnderway)
		k.expect(t, "7 undone script", "script undo verify")
	})

	onKiosk(t, "runs on a disk that the script has filled", func(t *testing.T, k *kiosk) {
		k.script = failsIf(func() bool {
			k.diskFull = true
			return true
		})
		k.expect(t, "1 undone script", "script undo verify")
	})
}

func TestNothingIsUndoneIfScriptNeverBegan(t *testing.T) { // R47
	onKiosk(t, "stopped", func(t *testing.T, k *kiosk) {
		k.stop()
		k.expect(t, "143 stopped script", "")
	})

	onKiosk(t, "disk full", func(t *testing.T, k *kiosk) {
		k.diskFull = true
		k.expect(t, "125 script", "")
	})

	onKiosk(t, "expired only by the plane's clock", func(t *testing.T, k *kiosk) {
		k.startBy = time.Now().Add(time.Hour)
		k.lag = time.Hour - time.Minute
		k.pendingUntil = time.Now().Add(2 * time.Minute)
		k.expect(t, "125 expired script", "")
	})

	onKiosk(t, "expired while a shutdown was pending", func(t *testing.T, k *kiosk) {
		k.startBy = time.Now().Add(time.Minute)
		k.pendingUntil = time.Now().Add(2 * time.Minute)
		k.expect(t, "125 expired script", "")
	})
}

func TestExpiryHoldsNeitherVerificationNorUndo(t *testing.T) { // R47
	onKiosk(t, "expired", func(t *testing.T, k *kiosk) {
		k.startBy = time.Now().Add(time.Millisecond)
		k.verify = failsIf(k.isChanged)
		k.expect(t, "1 undone verify", "script verify undo verify")
	})
}

func TestStops(t *testing.T) { // R43
	onKiosk(t, "the first starts the undo", func(t *testing.T, k *kiosk) {
		k.phases.SoakS = 3600
		time.AfterFunc(time.Minute, k.stop)
		k.expect(t, "143 undone soak", "script verify undo verify")
	})

	onKiosk(t, "the second ends it", func(t *testing.T, k *kiosk) {
		k.script = hangs
		k.undo = hangs
		time.AfterFunc(time.Minute, k.stop)
		time.AfterFunc(time.Hour, k.stop)
		k.expect(t, "143 undo_failed script", "script undo")
	})

	onKiosk(t, "without an undo", func(t *testing.T, k *kiosk) {
		k.phases.Undo = nil
		k.script = hangs
		time.AfterFunc(time.Minute, k.stop)
		k.expect(t, "143 stopped script", "script")
	})
}

func TestReboot(t *testing.T) { // R47
	onKiosk(t, "follows the script and the undo", func(t *testing.T, k *kiosk) {
		k.phases.Reboot = true
		k.verify = failsIf(k.isChanged)
		k.expect(t, "1 undone verify", "script reboot verify undo reboot verify")
	})

	onKiosk(t, "is refused", func(t *testing.T, k *kiosk) {
		k.phases.Reboot = true
		k.rebootFails = true
		k.expect(t, "1 undo_failed reboot", "script undo")
	})

	onKiosk(t, "that the script requests precedes the verification", func(t *testing.T, k *kiosk) {
		k.script = func(context.Context) int {
			k.goesDownAt = time.Now().Add(10 * time.Minute)
			k.pendingUntil = k.goesDownAt
			return 0
		}
		k.phases.Undo = nil
		k.verify = failsIf(func() bool { return k.boots == 0 })
		k.expect(t, "0", "script verify")
		if k.count("verify") != 1 {
			t.Errorf("%d tries", k.count("verify"))
		}
	})

	onKiosk(t, "that the script requests is called off", func(t *testing.T, k *kiosk) {
		k.script = func(context.Context) int {
			k.pendingUntil = time.Now().Add(time.Minute)
			return 0
		}
		k.expect(t, "0", "script verify")
	})
}

func TestOrderGoesOnAfterPowerCutAtAnyMoment(t *testing.T) { // R38, R47
	for _, good := range []bool{true, false} {
		cutIn := map[string]bool{}
		for at, reached := 1, true; reached; at++ {
			reached = false // end the loop if -failfast or -run skips the subtest
			onKiosk(t, fmt.Sprint("good=", good, "/", at), func(t *testing.T, k *kiosk) {
				k.phases.Reboot = true
				k.phases.SoakS = 10
				k.cutAt = at
				k.verify = failsIf(func() bool { return !good && k.changed && k.saved.Phase == wire.PhaseSoak })

				var r *shim.Result
				for r == nil {
					r = k.runUntilDown()
					if k.ops == at {
						cutIn[k.saved.Phase] = true
					}
				}

				reached = k.ops >= at
				succeeded := *r == shim.Result{} && good && k.changed && k.count("undo") == 0
				undone := r.CauseCode == wire.OrderUndone && r.ExitCode != 0 && !k.changed && (!good || r.FailedPhase == wire.PhaseScript)
				if k.count("script") > 1 || k.boots == 0 || !succeeded && !undone {
					t.Errorf("%+v after %q\n%s", r, k.events, k.output)
				}
			})
		}

		if !good && len(cutIn) != 8 {
			t.Errorf("the power was cut only in %q", slices.Sorted(maps.Keys(cutIn)))
		}
	}
}

// A script can update the agent, so the next version must be able to continue the order.
func TestFilesKeepTheirFormat(t *testing.T) {
	golden.Documents(t, map[string]any{"plan": carrierPlan{}, "state": phaseState{}, "result": shim.Result{}})
}
