package ledger

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/audit"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
)

// ReleaseOrders has only the versions that a machine lacks. Reading it therefore costs nothing for the builds of a month
// that the machines have installed or skipped.

func versionsPrefix(machine, release string) []byte { return []byte(machine + release + "/") }

func versionKey(terms order.Terms) []byte {
	return binary.BigEndian.AppendUint64(versionsPrefix(terms.Machine, terms.Release.Name), uint64(terms.Release.Number))
}

// unlistVersion takes an order out of ReleaseOrders, if it is there.
func (t *tx) unlistVersion(number uint64, terms order.Terms) {
	if terms.Release != nil && bytes.Equal(t.Get(ReleaseOrders, versionKey(terms)), SeqKey(number)) {
		t.Delete(ReleaseOrders, versionKey(terms))
	}
}

func aboutsOf(t Reader, batches []*order.Batch) (map[uint64]*wire.BatchAbout, error) {
	var keys [][]byte
	for _, b := range batches {
		keys = append(keys, SeqKey(b.Number))
	}
	t.PrefetchKeys(BatchAbouts, keys)
	abouts := map[uint64]*wire.BatchAbout{}
	for i, b := range batches {
		about, _, err := get[*wire.BatchAbout](t, BatchAbouts, string(keys[i]))
		if err != nil {
			return nil, err
		}
		abouts[b.Number] = about
	}
	return abouts, nil
}

// putAbout stores what a new batch is for. about can be nil.
func (t *tx) putAbout(batch uint64, about *wire.BatchAbout) error {
	if about == nil {
		return nil
	}
	t.Put(BatchAbouts, SeqKey(batch), mustJSON(about))
	if about.Release == nil {
		return nil
	}
	r, known, err := get[order.Release](t, Releases, about.Release.Name)
	if err == nil && !known {
		err = t.makeRoomForRelease()
	}
	if err != nil {
		return err
	}
	r.Hear(batch, *about)
	return t.Put(Releases, []byte(about.Release.Name), mustJSON(r))
}

// makeRoomForRelease applies order.MaxReleases.
func (t *tx) makeRoomForRelease() error {
	var first *wire.ReleaseMark
	n := 0
	err := each(t, Releases, func(_ string, r order.Release) error {
		n++
		mark := r.Latest.Release
		if first == nil || mark.Removes() && !first.Removes() || mark.Removes() == first.Removes() && mark.Number < first.Number {
			first = mark
		}
		return nil
	})
	if err == nil && n >= order.MaxReleases {
		t.Delete(Releases, []byte(first.Name))
	}
	return err
}

// judgeRelease tells the release of a batch that is about to be written whether the batch is good, if that has changed.
func (t *tx) judgeRelease(b *order.Batch) error {
	good := b.Merit() == order.Good
	if good == b.Listed {
		return nil
	}
	b.Listed = good
	about, described, err := get[wire.BatchAbout](t, BatchAbouts, string(SeqKey(b.Number)))
	if !described {
		return err
	}
	r, known, err := get[order.Release](t, Releases, b.Release.Name)
	if !known {
		return err
	}
	r.Judge(about, good)
	return t.Put(Releases, []byte(b.Release.Name), mustJSON(r))
}

// storeVersion writes the new order of a release, and cancels the orders that it replaces.
func (n *submission) storeVersion(o *order.Order, events []audit.Event) error {
	t := n.t
	if n.since == 0 {
		r, _, err := get[order.Release](t, Releases, o.Terms.Release.Name)
		if err != nil {
			return err
		}
		n.since = r.Since
	}
	o.Terms.ReleaseSince = n.since
	t.Put(ReleaseOrders, versionKey(o.Terms), SeqKey(o.Number))
	if err := n.ledger.putOrder(t, o, events...); err != nil {
		return err
	}
	queue, err := t.book.pacedQueue(o.Machine, n.now)
	if err != nil {
		return err
	}
	// A late order of an earlier version stays until the next claim, so that the answer to this submission is true.
	replaced := slices.DeleteFunc(queue, func(e order.Entry) bool { return !e.Replaced || e.Number == o.Number })
	withdraw := func(old *order.Order) []audit.Event { return old.Withdraw(wire.OrderReplaced, n.by.Actor, n.now) }
	return errors.Join(n.ledger.changeOrders(t, replaced, withdraw), n.ledger.requeue(t, o.Machine))
}

// installed cancels and unlists the orders that the success of a release's order has outdated.
func (s *Ledger) installed(t *tx, o *order.Order, now time.Time) error {
	withdraw := func(old *order.Order) []audit.Event { return old.Withdraw(wire.OrderReplaced, "plane", now) }
	if _, err := s.endOpen(t, o.Machine, o.Outdates, withdraw); err != nil {
		return err
	}
	own := versionKey(o.Terms)
	var outdated [][]byte
	err := t.Scan(ReleaseOrders, Range{Prefix: versionsPrefix(o.Machine, o.Terms.Release.Name)}, func(k, _ []byte) error {
		if bytes.Compare(k, own) <= 0 {
			outdated = append(outdated, bytes.Clone(k))
		}
		return nil
	})
	for _, k := range outdated {
		t.Delete(ReleaseOrders, k)
	}
	return err
}

// Releases implements store.Orders.
func (s *Ledger) Releases(ctx context.Context, now time.Time) (store.Releases, error) {
	found, stale, err := s.findReleases(ctx, now)
	if err == nil && s.catchUpAll(ctx, stale, now) {
		found, _, err = s.findReleases(ctx, now)
	}
	return found, err
}

// findReleases also returns the batches that need catchUp.
func (s *Ledger) findReleases(ctx context.Context, now time.Time) (found store.Releases, stale []uint64, err error) {
	err = s.backend.View(ctx, func(t Reader) error {
		numbers, err := numbersUnder(t, ReleaseOrders, nil)
		if err != nil {
			return err
		}
		orders, err := ordersAt(t, numbers)
		if err != nil {
			return err
		}
		found.Orders = slices.DeleteFunc(orders, func(o *order.Order) bool { return o.Terms.Release == nil || o.Code == wire.OrderReplaced })
		book := s.readBook(t)
		if err := book.describe(found.Orders, now); err != nil {
			return err
		}
		err = each(t, Releases, func(_ string, r order.Release) error {
			found.Releases = append(found.Releases, r)
			batch, err := book.batch(r.Batch)
			if batch == nil {
				return err
			}
			return book.review(batch, now) // its last canary may have returned
		})
		stale = book.stale()
		return err
	})
	return found, stale, err
}
