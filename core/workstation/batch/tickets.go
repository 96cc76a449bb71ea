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

// Tickets is what this computer needs to verify the results of one submission. Its file is ORDER.RANDOM. The name has the
// order's ID and not the batch's, because the plane says to which batch an order belongs.
type Tickets struct {
	Order    string                  `json:"order"`
	At       time.Time               `json:"at"`
	Machines map[string]order.Ticket `json:"machines"`
}

// ticketIndex lets a command read each record of a submission once. It is empty until it is needed, and after a write.
type ticketIndex struct {
	mu        sync.Mutex
	files     map[string][]string   // by the ID of the order
	read      map[string][]*Tickets // likewise; the oldest first
	submitted *LocalRecords
}

// keepTickets stores the tickets of orders that the plane has, or may have.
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

// hasTicket reports whether this computer has a ticket for an order.
func (s *Store) hasTicket(machine, id string) bool { return len(s.ticketsOf(machine, id)) > 0 }

// ticketsOf returns the tickets of the command that this computer has last submitted with an ID, the oldest first. A
// repeated submission has the same digest and another challenge.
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

// submittedAt returns when this computer has submitted an order, or zero. Released programs keep no tickets, so their
// records count too.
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

// keepTickets stores what verifies the results of the orders that the plane has, or may have. It then verifies the results
// that the plane has sent already. A failure to store does not stop the submission.
func (p *Plan) keepTickets(addressees []*Addressee, now time.Time) {
	store := p.by.Store
	byOrder := map[string]*Tickets{}
	for _, a := range addressees {
		id := a.order.ID
		if a.Order.ID == "" && (!a.lost || store.hasTicket(a.ID, id)) {
			continue
		}
		ticket, err := a.address.Ticket(a.order, a.signed.content())
		if err != nil {
			a.Err = err
			continue
		}
		if a.job.RollsBack {
			ticket.Challenge = ""
		}
		if byOrder[id] == nil {
			byOrder[id] = &Tickets{Order: id, At: now, Machines: map[string]order.Ticket{}}
		}
		byOrder[id].Machines[a.ID] = ticket
	}
	for _, tickets := range byOrder {
		if err := store.keepTickets(tickets); err != nil {
			p.by.Progress.Verbosef("cannot save the digests of this batch: %v", err) // writeRecord has told the person of the failing disk
		}
	}
	for _, a := range withoutError(addressees) {
		a.Err = store.verifyResult(&a.Order)
	}
}
