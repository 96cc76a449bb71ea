package operator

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

// ticketDir has one Tickets for each submission, in the file ORDER.RANDOM. The name has the order's ID and not the
// batch's, because the plane says to which batch an order belongs.
const ticketDir = "order-tickets"

// Tickets is what this computer needs to verify the results of one submission.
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
	submitted *Submissions
}

// KeepTickets stores the tickets of orders that the plane has, or may have.
func (p *Plane) KeepTickets(t *Tickets) error {
	dir, err := p.subdir(ticketDir)
	if err != nil {
		return err
	}
	x := &p.tickets
	x.mu.Lock()
	defer x.mu.Unlock()
	x.files = nil
	return writeJSON(filepath.Join(dir, t.Order+"."+rand.Text()), t)
}

// datedTicket is a ticket with the time of its submission.
type datedTicket struct {
	order.Ticket
	at time.Time
}

// HasTicket reports whether this computer has a ticket for an order.
func (p *Plane) HasTicket(machine, id string) bool { return len(p.ticketsOf(machine, id)) > 0 }

// ticketsOf returns the tickets of the command that this computer has last submitted with an ID, the oldest first. A
// repeated submission has the same digest and another challenge.
func (p *Plane) ticketsOf(machine, id string) (tickets []datedTicket) {
	for _, t := range p.readTickets(id) {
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

func (p *Plane) readTickets(id string) []*Tickets {
	x := &p.tickets
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.files == nil {
		x.files = map[string][]string{}
		x.read = map[string][]*Tickets{}
		entries, _ := os.ReadDir(p.file(ticketDir)) // the directory exists only after the first submission
		for _, e := range entries {
			of := strings.TrimSuffix(e.Name(), filepath.Ext(e.Name()))
			x.files[of] = append(x.files[of], e.Name())
		}
	}
	for _, name := range x.files[id] {
		t := new(Tickets)
		if durable.ReadJSON(p.file(ticketDir, name), t) == nil && t.Order == id {
			x.read[id] = append(x.read[id], t)
		}
	}
	delete(x.files, id)
	slices.SortFunc(x.read[id], func(a, b *Tickets) int { return a.At.Compare(b.At) })
	return slices.Clone(x.read[id])
}

// submittedAt returns when this computer has submitted an order, or zero. Released programs keep no tickets, so their
// records count too.
func (p *Plane) submittedAt(machine, batch, id string) (at time.Time) {
	if tickets := p.ticketsOf(machine, id); len(tickets) > 0 {
		return tickets[0].at
	}
	if p.orderCommand(machine, id) != nil {
		if info, err := os.Stat(p.file(submittedDir, machine+"."+id)); err == nil {
			at = info.ModTime()
		}
	}
	x := &p.tickets
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.submitted == nil {
		x.submitted = p.Submissions()
	}
	for _, s := range x.submitted.Of(cmp.Or(batch, id)) {
		if s.Order == id && slices.Contains(s.Machines, machine) {
			at = s.At
		}
	}
	return at
}
