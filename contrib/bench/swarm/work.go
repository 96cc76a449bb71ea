package swarm

import (
	"context"
	"slices"
	"strings"
	"sync"

	"fleet.example/fleet/agentd/checkin"
	agent "fleet.example/fleet/agentd/plane"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/protocol/wire/logtext"
)

// work is the state of a machine's orders. A machine sends the same requests as agentd, but it neither
// decrypts nor runs an order.
type work struct {
	sync.Mutex          // held while the machine works
	again      bool     // a request has failed, so the machine asks again after the next check-in
	done       []string // orders whose result the plane has accepted
}

var packedLog = sync.OnceValue(func() []byte {
	packed, _ := logtext.CompressTail([]byte(strings.Repeat("[INFO] agentd: check succeeded\n", wire.DefaultLogLines)))
	return packed
})

// accepted starts the work that the answer to a check-in asks for.
func (s *Swarm) accepted(ctx context.Context, m *Machine, loop *checkin.Loop, a *wire.CheckAnswer) {
	w := &m.work
	if !w.TryLock() {
		return
	}

	orders := a.OrdersWaiting || w.again
	if !orders && a.Requests.LogsRequestedAt == nil {
		w.Unlock()
		return
	}

	s.wg.Go(func() {
		defer w.Unlock()
		plane, cred, err := loop.NewDedicatedClient()
		if err != nil {
			return
		}
		defer plane.Close()

		client := plane.(*counted).Client
		if at := a.Requests.LogsRequestedAt; at != nil {
			client.UploadLog(ctx, cred, *at, packedLog(), false) // after an error, the next answer repeats the request
		}
		if orders {
			w.again = s.runOrders(ctx, w, agent.OrderClient{Client: client, Credential: cred}) != nil
		}
	})
}

func (s *Swarm) runOrders(ctx context.Context, w *work, plane agent.OrderClient) error {
	for {
		offer, err := plane.ClaimOrder(ctx, wire.OrderClaim{MachineIdle: true})
		if err != nil || offer.OrderID == "" {
			return err
		}
		if slices.Contains(w.done, offer.OrderID) {
			s.Doubled.Add(1)
		}

		if _, err := plane.ReportOrder(ctx, offer.OrderID, wire.OrderReport{State: wire.OrderDone, ExitCode: new(int)}); err != nil {
			return err
		}
		if w.done = append(w.done, offer.OrderID); !offer.MoreWaiting {
			return nil
		}
	}
}
