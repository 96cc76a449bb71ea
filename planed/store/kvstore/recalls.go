package kvstore

import (
	"encoding/binary"
	"errors"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/order"
)

// A restore ends every unfinished order, although some have run since the backup. The table Recalls lists them until
// their machines have answered. A machine's check-ins announce its records there like waiting orders.

// needsRecallRecord reports whether a rollback of the store would revive an ended order without its machine's knowledge.
// Such an order is listed in Recalls too. That causes one claim, which drops the record and gives the machine a fresh
// receipt (R55).
func needsRecallRecord(o *order.Order) bool {
	return o.State == wire.OrderCancelled && o.Code != wire.OrderMachineDeleted && !o.Extra.OpensRelay
}

// pendingRecalls returns the numbers of the first orders about which a machine has yet to be asked.
func pendingRecalls(t Reader, machine string) (numbers []uint64, err error) {
	err = t.Scan(Recalls, Range{Prefix: []byte(machine)}, func(k, _ []byte) error {
		if len(numbers) == wire.MaxRecalls || len(k) != len(machine)+8 {
			return errStopScan
		}
		numbers = append(numbers, binary.BigEndian.Uint64(k[len(machine):]))
		return nil
	})
	if errors.Is(err, errStopScan) {
		err = nil
	}
	return numbers, err
}

// EachRecalledMachine calls f for the machine of each record in Recalls.
func EachRecalledMachine(t Reader, f func(machine string)) error {
	return t.Scan(Recalls, Range{}, func(k, _ []byte) error {
		f(string(k[:max(0, len(k)-8)]))
		return nil
	})
}

// collectAndPruneRecalls returns the questions for a machine. It drops those that the agent cannot answer, and those that need
// no answer.
func (t *tx) collectAndPruneRecalls(machine string, c order.Claim) (asked []wire.OrderRecall, dropped bool, err error) {
	numbers, err := pendingRecalls(t, machine)
	if err != nil {
		return nil, false, err
	}

	orders, err := ordersByNumber(t, numbers)
	open := map[uint64]bool{}
	for _, o := range orders {
		if c.SupportsRecall && o.MayHaveRunBeforeRestore() {
			open[o.SeqNumber] = true
			asked = append(asked, recallOf(o))
		}
	}

	for _, number := range numbers {
		if !open[number] {
			t.Delete(Recalls, openOrderKey(machine, number))
		}
	}

	return asked, len(asked) < len(numbers), err
}

// recallsForOmittedOrders returns a question for each running order that the claim does not list. The machine may have finished it,
// and a rollback of the store may have lost the result. The order stays running until the machine answers, so that its batch
// does not fail meanwhile. If the agent cannot answer, endOrRequeueOrder has already ended the order.
func (t *tx) recallsForOmittedOrders(queue []order.QueueEntry, c order.Claim) (asked []wire.OrderRecall, _ error) {
	for i := range queue {
		if !c.OmitsDelivered(&queue[i]) {
			continue
		}

		o, err := orderByNumberKey(t, SeqKey(queue[i].OrderNumber))
		if err != nil {
			return nil, err
		}
		if o.State == wire.OrderRunning {
			asked = append(asked, recallOf(o))
		}
	}

	return asked, nil
}

func recallOf(o *order.Order) wire.OrderRecall {
	return wire.OrderRecall{ID: o.ID, SubmittedAt: wire.Time{Time: o.SubmittedAt}, ExpiresAt: wire.Time{Time: o.ExpiresAt}}
}
