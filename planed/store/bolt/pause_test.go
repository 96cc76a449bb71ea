package bolt

import (
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
)

func TestPausedPlaneMakesNobodyAbsent(t *testing.T) { // R19
	synctest.Test(t, func(t *testing.T) {
		var paused atomic.Int64
		now := func() time.Time { return time.Now().Add(time.Duration(paused.Load())) }
		s, err := Open(filepath.Join(t.TempDir(), "db"), Options{Create: true, Now: now})
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		presence := func(last time.Time) string {
			word, _ := machine.Policy{ConfiguredInterval: 30 * time.Second}.Presence(last, now(), s.Epoch())
			return word
		}
		early := now()
		synctest.Sleep(5 * time.Minute)
		late := now()

		paused.Store(int64(time.Hour)) // both clocks advance, and no goroutine runs
		s.epochs.Lock()
		s.epochs.updatedAtRealTime = s.epochs.updatedAtRealTime.Add(-time.Hour)
		s.epochs.Unlock()
		if presence(late) != wire.Present || presence(early) != wire.Absent {
			t.Errorf("after the pause, a machine that was present is %s, and one that was absent is %s", presence(late), presence(early))
		}
		time.Sleep(3 * time.Minute)
		if presence(late) != wire.Absent {
			t.Error("a machine that stays silent after the pause is present")
		}
	})
}
