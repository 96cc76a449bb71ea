package main

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store/bolt"
)

var dana = machine.Requester{AuditActor: "person:dana", Person: "dana"}

// admit adds n machines to a store before the plane opens it. With orders, one order waits for each.
func admit(path string, n int, orders bool) ([]credential, error) {
	creds := make([]credential, n)
	if n == 0 {
		return nil, nil
	}

	st, err := bolt.Open(path, bolt.Options{Offline: true})
	if err != nil {
		return nil, err
	}

	var wg sync.WaitGroup
	var next atomic.Int64
	errs := make(chan error, 256)
	for range 256 {
		wg.Go(func() {
			for i := next.Add(1) - 1; i < int64(n); i = next.Add(1) - 1 {
				s := secret.New("fm_")
				a, err := st.Admit(context.Background(), machine.Admission{
					By:           dana,
					Installation: secret.New("").Digest(), CredentialDigest: s.Digest(),
					Labels: map[string]string{"env": "prod"},
				}, time.Now())
				if err == nil && orders {
					err = leaveOrder(st, a.Row.ID)
				}
				if err != nil {
					errs <- err
					return
				}

				creds[i] = credential{a.Row.ID, s, new(atomic.Value)}
			}
		})
	}

	wg.Wait()
	select {
	case err := <-errs:
		return nil, err
	default:
	}

	return creds, st.Close()
}

// leaveOrder submits an order that has the size of a short command.
func leaveOrder(st *bolt.Store, id string) error {
	now := time.Now()
	_, _, err := st.SubmitOrder(context.Background(), &wire.OrderSubmission{MachineID: id, ID: "job", ContentDigest: secret.New("").Digest().Hex(),
		ExpiresAt: wire.Time{Time: now.Add(24 * time.Hour)}, SealedOrder: make([]byte, 850)}, dana, now)
	return err
}
