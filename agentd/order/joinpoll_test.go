package order

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

type overload struct{ error }

func (overload) IsOverload() bool { return true }

// failsOnce fails the next claim with the stored error.
type failsOnce struct {
	*recorder
	err atomic.Pointer[error]
}

func (p *failsOnce) ClaimOrder(ctx context.Context, c wire.OrderClaim) (*wire.OrderOffer, error) {
	if err := p.err.Swap(nil); err != nil {
		return nil, *err
	}
	return p.recorder.ClaimOrder(ctx, c)
}

func TestNewMachinePollsUnlessPlaneIsOverloaded(t *testing.T) { // R19, R64
	const polls = 10
	for _, c := range []struct {
		name  string
		isNew bool
		err   error
		want  int
	}{
		{"old machine", false, errNetwork, 1},
		{"lost request", true, errNetwork, 1 + polls},
		{"overload", true, overload{errNetwork}, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			w, p, _ := running(t)
			synctest.Wait()
			p.batches = true
			plane := &failsOnce{recorder: p}
			plane.err.Store(&c.err)
			w.r.Dial = func() (PlaneClient, error) { return plane, nil }
			w.r.WantsJoinPolls = func() bool { return c.isNew }

			for range 2 {
				w.r.OnCheckIn(false)
				synctest.Wait()
			}
			time.Sleep(polls*joinPollInterval + time.Second)
			if got := p.take(); len(got) != c.want {
				t.Errorf("%s: got %q, want %d claims", c.name, got, c.want)
			}
		})
	}
}

func TestFirstClaimFollowsProbesWithoutAnotherCheckIn(t *testing.T) { // R64
	synctest.Test(t, func(t *testing.T) {
		w, p, _ := running(t)
		synctest.Wait()
		w.r.startedAt = time.Now()
		probedAt := time.Now().Add(time.Second)
		w.r.BlockerCode = func() string {
			if time.Now().Before(probedAt) {
				return wire.OrderNotProbed
			}
			return ""
		}

		w.r.OnCheckIn(true)
		synctest.Sleep(time.Second / 2)
		if got := p.take(); len(got) != 0 {
			t.Fatalf("got %q before the probes", got)
		}

		synctest.Sleep(time.Second)
		if got := p.take(); len(got) != 1 {
			t.Errorf("got %q after the probes, want one claim", got)
		}
	})
}
