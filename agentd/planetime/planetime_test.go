package planetime

import (
	"testing"
	"time"

	"fleet.example/fleet/agentd/clock"
)

const day = 24 * time.Hour

var start = time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)

// device has clocks that a test can set.
type device struct{ clock.Reading }

func (d *device) open(data string) *Keeper {
	return Open(data, clock.Source{Read: func() clock.Reading { return d.Reading }})
}

func (d *device) wait(span time.Duration) {
	d.Wall = d.Wall.Add(span)
	d.SinceBoot += span
}

func wantEstimate(t *testing.T, k *Keeper, when string, want time.Time) {
	t.Helper()
	if got := k.Estimate(); !got.Equal(want) {
		t.Errorf("%s: got %v, want %v", when, got, want)
	}
}

func TestEstimateOutlastsClockJumpAndReboot(t *testing.T) { // R27
	data := t.TempDir()
	d := &device{clock.Reading{Wall: start, SinceBoot: time.Hour}}
	k := d.open(data)
	k.SaveIfDue()
	wantEstimate(t, d.open(data), "before the first answer", time.Time{})

	k.Record(start)
	k.SaveIfDue()
	d.wait(time.Hour)
	k.SaveIfDue()
	k.SaveBeforeExit()
	wantEstimate(t, d.open(data), "in the file, within a day", start)

	d.Wall = d.Wall.Add(30 * day)
	wantEstimate(t, k, "after the jump", start.Add(time.Hour))

	d.wait(2 * day)
	k.SaveIfDue()
	d.SinceBoot = time.Minute
	k = d.open(data)
	d.wait(time.Hour)
	wantEstimate(t, k, "after a reboot", start.Add(2*day+2*time.Hour))
}

func TestAnswerCannotHoldTimeBack(t *testing.T) { // R27
	d := &device{clock.Reading{Wall: start, SinceBoot: time.Hour}}
	k := d.open(t.TempDir())
	k.Record(start)
	d.wait(20 * day)
	k.Record(start)
	wantEstimate(t, k, "after an answer from the past", d.Wall)

	k.Record(d.Wall.Add(365 * day))
	k.Record(d.Wall)
	wantEstimate(t, k, "after the plane's clock was corrected", d.Wall)
}

// A thief answers with the same old time, and the machine is switched off every night.
func TestShortRunsAddUp(t *testing.T) { // R27
	for name, c := range map[string]struct {
		run time.Duration
		end func(*Keeper)
	}{
		"power cut":  {10 * time.Hour, (*Keeper).SaveIfDue},
		"clean exit": {30 * time.Minute, (*Keeper).SaveBeforeExit},
	} {
		t.Run(name, func(t *testing.T) {
			data := t.TempDir()
			d := &device{clock.Reading{Wall: start, SinceBoot: time.Hour}}
			k := d.open(data)
			k.Record(start)
			k.SaveIfDue()

			const nights = 30
			for range nights {
				d.wait(2 * day)
				k := d.open(data)
				d.wait(c.run)
				k.Record(start)
				c.end(k)
			}
			wantEstimate(t, d.open(data), "after all runs", start.Add(nights*c.run))
		})
	}
}
