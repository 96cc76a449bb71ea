package batch

import (
	"cmp"
	"crypto/rand"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"fleet.example/fleet/core/protocol/order"
	"fleet.example/fleet/core/system/durable"
)

// Tickets holds what this workstation needs to verify the results of one submission: each order's digest and challenge.
//
// The file is named ORDER.RANDOM, after the order's ID rather than the batch's. The plane reports which batch an order
// belongs to, and could otherwise hide a ticket by naming the wrong batch.
type Tickets struct {
	Order    string                  `json:"order"`
	At       time.Time               `json:"at"`
	Machines map[string]order.Ticket `json:"machines"`
}

// ticketIndex caches tickets and local records, so that a command reads each file once. It is filled on demand, and the
// tickets are reloaded after a write.
type ticketIndex struct {
	mu        sync.Mutex
	files     map[string][]string   // by the ID of the order
	read      map[string][]*Tickets // by the ID of the order, oldest first
	submitted *LocalRecords
}

// keepTickets writes a new file of tickets.
func (s *Store) keepTickets(t *Tickets) error {
	x := &s.tickets
	x.mu.Lock()
	defer x.mu.Unlock()
	x.files = nil
	return s.dirs.Tickets.WriteJSON(t.Order+"."+rand.Text(), t)
}

// Forget frees the memory of the tickets and records that were read to verify results.
func (s *Store) Forget() {
	x := &s.tickets
	x.mu.Lock()
	defer x.mu.Unlock()
	x.files = nil
	x.submitted = nil
}

// datedTicket is a ticket with the time of its submission.
type datedTicket struct {
	order.Ticket
	at time.Time
}

// hasTicket reports whether this workstation has a ticket for an order.
func (s *Store) hasTicket(machine, id string) bool { return len(s.ticketsOf(machine, id)) > 0 }

// ticketsOf returns this workstation's tickets for an order, oldest first. There can be several, because resubmitting
// the same command creates a ticket with the same digest but a new challenge. If the ID was reused for a different
// command, only the latest command's tickets are returned.
func (s *Store) ticketsOf(machine, id string) (tickets []datedTicket) {
	for _, t := range s.readTickets(id) {
		ticket, has := t.Machines[machine]
		if !has {
			continue
		}
		if len(tickets) > 0 && tickets[0].Digest != ticket.Digest {
			tickets = nil
		}
		tickets = append(tickets, datedTicket{ticket, t.At})
	}
	return tickets
}

func (s *Store) readTickets(id string) []*Tickets {
	x := &s.tickets
	x.mu.Lock()
	defer x.mu.Unlock()

	if x.files == nil {
		x.files = map[string][]string{}
		x.read = map[string][]*Tickets{}
		for _, name := range s.dirs.Tickets.Files() {
			of := strings.TrimSuffix(name, filepath.Ext(name))
			x.files[of] = append(x.files[of], name)
		}
	}

	for _, name := range x.files[id] {
		t := new(Tickets)
		if durable.ReadJSON(s.dirs.Tickets.Path(name), t) == nil && t.Order == id {
			x.read[id] = append(x.read[id], t)
		}
	}

	delete(x.files, id)
	slices.SortFunc(x.read[id], func(a, b *Tickets) int { return a.At.Compare(b.At) })
	return slices.Clone(x.read[id])
}

// submittedAt returns when this workstation submitted an order, or the zero time if it did not. Older versions of fleet
// wrote no tickets, so it falls back to the local records.
func (s *Store) submittedAt(machine, batch, id string) (at time.Time) {
	if tickets := s.ticketsOf(machine, id); len(tickets) > 0 {
		return tickets[0].at
	}

	if s.orderCommand(machine, id) != nil {
		if info, err := os.Stat(s.dirs.Records.Path(machine + "." + id)); err == nil {
			at = info.ModTime()
		}
	}

	x := &s.tickets
	x.mu.Lock()
	defer x.mu.Unlock()

	if x.submitted == nil {
		x.submitted = s.Records()
	}

	for _, r := range x.submitted.Of(cmp.Or(batch, id)) {
		if r.Order == id && slices.Contains(r.Machines, machine) {
			at = r.At
		}
	}

	return at
}

// keepTickets stores a ticket for each order that the plane accepted or may have accepted. It then verifies any results
// that the plane already returned, as happens on a resubmission. Failing to store tickets does not fail the submission.
func (p *Plan) keepTickets(pending []*PendingOrder, now time.Time) {
	store := p.by.Store
	byOrder := map[string]*Tickets{}
	for _, po := range pending {
		id := po.order.ID
		if po.Order.ID == "" && (!po.lost || store.hasTicket(po.ID, id)) {
			continue
		}

		ticket, err := po.audienceKey.Ticket(po.order, po.signed.content())
		if err != nil {
			po.Err = err
			continue
		}

		if po.job.RollsBack {
			ticket.Challenge = ""
		}
		if byOrder[id] == nil {
			byOrder[id] = &Tickets{Order: id, At: now, Machines: map[string]order.Ticket{}}
		}
		byOrder[id].Machines[po.ID] = ticket
	}

	for _, tickets := range byOrder {
		if err := store.keepTickets(tickets); err != nil {
			p.by.Progress.Verbosef("cannot save the digests of this batch: %v", err) // writeRecord already warned about the disk
		}
	}

	for _, po := range withoutError(pending) {
		po.Err = store.verifyResult(&po.Order)
	}
}
