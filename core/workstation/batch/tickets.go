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

	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/system/durable"
)

// Tickets holds what this workstation needs to verify the results of one submission: each order's digest and challenge.
//
// The file is named ORDER.RANDOM, after the order's ID rather than the batch's. The plane reports which batch an order
// belongs to, and could otherwise hide a ticket by naming the wrong batch.
type Tickets struct {
	OrderID     string                              `json:"order"`
	SubmittedAt time.Time                           `json:"at"`
	Machines    map[string]orderformat.ResultTicket `json:"machines"`
}

// ticketIndex caches tickets and local records, so that a command reads each file once. It is filled on demand, and the
// tickets are reloaded after a write.
type ticketIndex struct {
	mu             sync.Mutex
	filesByOrder   map[string][]string   // by the ID of the order
	ticketsByOrder map[string][]*Tickets // by the ID of the order, oldest first
	localRecords   *LocalRecords
}

// saveTickets writes a new file of tickets.
func (s *Store) saveTickets(t *Tickets) error {
	x := &s.ticketCache
	x.mu.Lock()
	defer x.mu.Unlock()
	x.filesByOrder = nil
	return s.dirs.Tickets.WriteJSON(t.OrderID+"."+rand.Text(), t)
}

// ClearCache frees the memory of the tickets and records that were read to verify results.
func (s *Store) ClearCache() {
	x := &s.ticketCache
	x.mu.Lock()
	defer x.mu.Unlock()
	x.filesByOrder = nil
	x.localRecords = nil
}

// datedTicket is a ticket with the time of its submission.
type datedTicket struct {
	orderformat.ResultTicket
	submittedAt time.Time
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
		if len(tickets) > 0 && tickets[0].ContentDigest != ticket.ContentDigest {
			tickets = nil
		}
		tickets = append(tickets, datedTicket{ticket, t.SubmittedAt})
	}
	return tickets
}

func (s *Store) readTickets(id string) []*Tickets {
	x := &s.ticketCache
	x.mu.Lock()
	defer x.mu.Unlock()

	if x.filesByOrder == nil {
		x.filesByOrder = map[string][]string{}
		x.ticketsByOrder = map[string][]*Tickets{}
		for _, name := range s.dirs.Tickets.FileNames() {
			of := strings.TrimSuffix(name, filepath.Ext(name))
			x.filesByOrder[of] = append(x.filesByOrder[of], name)
		}
	}

	for _, name := range x.filesByOrder[id] {
		t := new(Tickets)
		if durable.ReadJSON(s.dirs.Tickets.Path(name), t) == nil && t.OrderID == id {
			x.ticketsByOrder[id] = append(x.ticketsByOrder[id], t)
		}
	}

	delete(x.filesByOrder, id)
	slices.SortFunc(x.ticketsByOrder[id], func(a, b *Tickets) int { return a.SubmittedAt.Compare(b.SubmittedAt) })
	return slices.Clone(x.ticketsByOrder[id])
}

// submittedAt returns when this workstation submitted an order, or the zero time if it did not. Older versions of fleet
// wrote no tickets, so it falls back to the local records.
func (s *Store) submittedAt(machine, batch, id string) (at time.Time) {
	if tickets := s.ticketsOf(machine, id); len(tickets) > 0 {
		return tickets[0].submittedAt
	}

	if s.readLegacyCommand(machine, id) != nil {
		if info, err := os.Stat(s.dirs.Records.Path(machine + "." + id)); err == nil {
			at = info.ModTime()
		}
	}

	x := &s.ticketCache
	x.mu.Lock()
	defer x.mu.Unlock()

	if x.localRecords == nil {
		x.localRecords = s.IndexRecords()
	}

	for _, r := range x.localRecords.OfBatch(cmp.Or(batch, id)) {
		if r.OrderID == id && slices.Contains(r.OrderedMachineIDs, machine) {
			at = r.SubmittedAt
		}
	}

	return at
}

// saveTicketsAndVerify stores a ticket for each order that the plane accepted or may have accepted. It then verifies any results
// that the plane already returned, as happens on a resubmission. Failing to store tickets does not fail the submission.
func (p *Plan) saveTicketsAndVerify(pending []*PendingOrder, now time.Time) {
	store := p.client.Store
	byOrder := map[string]*Tickets{}
	for _, po := range pending {
		id := po.plaintextOrder.ID
		if po.PlaneRecord.ID == "" && (!po.responseLost || store.hasTicket(po.ID, id)) {
			continue
		}

		ticket, err := po.audienceKey.ResultTicket(po.plaintextOrder, po.signed.textWithProof())
		if err != nil {
			po.Err = err
			continue
		}

		if byOrder[id] == nil {
			byOrder[id] = &Tickets{OrderID: id, SubmittedAt: now, Machines: map[string]orderformat.ResultTicket{}}
		}
		byOrder[id].Machines[po.ID] = ticket
	}

	for _, tickets := range byOrder {
		if err := store.saveTickets(tickets); err != nil {
			p.client.Progress.Verbosef("cannot save the digests of this batch: %v", err) // saveOrDeleteLocalRecord already warned about the disk
		}
	}

	for _, po := range withoutError(pending) {
		po.Err = store.markInterruptedIfUnverified(&po.PlaneRecord)
	}
}
