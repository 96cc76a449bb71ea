package order

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"

	"fleet.example/fleet/core/protocol/wire"
)

// outdated is a connection whose credential is replaced while a claim is on its way.
type outdated struct {
	*recorder
	arrives chan struct{}
}

func (p outdated) ClaimOrder(context.Context, wire.OrderClaim) (*wire.OrderOffer, error) {
	<-p.arrives
	return nil, errors.New(wire.CodeBehind)
}

func TestClaimWithReplacedCredentialDoesNotWaitForAnotherCheckIn(t *testing.T) { // R19
	synctest.Test(t, func(t *testing.T) {
		w, p, hands := running(t)
		hands("a")
		old := outdated{p, make(chan struct{})}
		connections := 0

		w.r.Dial = func() (PlaneClient, error) {
			if connections++; connections == 1 {
				return old, nil
			}
			return p, nil
		}

		w.r.OnCheckIn(true)
		synctest.Wait()
		w.r.OnCheckIn(true) // the first check-in with the new credential
		close(old.arrives)
		synctest.Wait()
		if said := p.take(); !slices.Contains(said, "a running") {
			t.Errorf("the order has not started; requests: %q", said)
		}
	})
}
