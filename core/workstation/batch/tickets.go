package batch

import (
	"time"

	"fleet.example/fleet/core/protocol/order"
	"fleet.example/fleet/core/workstation/operator"
)

// keepTickets stores what verifies the results of the orders that the plane has, or may have. It then judges the results
// that the plane has sent already. A failure to store does not stop the submission.
func (p *Plan) keepTickets(entries []*Entry, now time.Time) {
	plane := p.by.Plane
	byOrder := map[string]*operator.Tickets{}
	for _, e := range entries {
		id := e.order.ID
		if e.Order.ID == "" && (!e.lost || plane.HasTicket(e.ID, id)) {
			continue
		}
		ticket, err := e.address.Ticket(e.order, e.signed.content())
		if err != nil {
			e.Err = err
			continue
		}
		if e.job.RollsBack {
			ticket.Challenge = ""
		}
		if byOrder[id] == nil {
			byOrder[id] = &operator.Tickets{Order: id, At: now, Machines: map[string]order.Ticket{}}
		}
		byOrder[id].Machines[e.ID] = ticket
	}
	for _, tickets := range byOrder {
		if err := plane.KeepTickets(tickets); err != nil {
			operator.Verbosef(p.by.Call, "cannot save the digests of this batch: %v", err) // keep has told the person of the failing disk
		}
	}
	for _, e := range withoutError(entries) {
		e.Err = plane.JudgeResult(&e.Order)
	}
}
