package enroll

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"time"

	"fleet.example/fleet/core/secret"
)

// Waiting is a pending enrollment request, together with the state that a Table tracks for it.
type Waiting struct {
	Request
	Code       secret.Digest
	LastPollAt time.Time // time of the last poll, or of the request if there was no poll yet
	Looked     bool      // a person has viewed the request, so it must not be evicted
	Decided    bool      // the request was approved or denied, and the store is saving that decision
}

// Table holds the requests that wait for approval: at most MaxPending, and at most one for each
// installation. A Table has no lock, so it must not be used by several goroutines at once.
type Table struct {
	polls, codes, installations map[secret.Digest]*Waiting // all requests, keyed by the digest of the poll secret, code or installation ID
}

// Add inserts a request, replacing any with the same installation ID or poll secret. If the table is full, Add
// evicts other requests. It returns false if all of them are protected from eviction (see Waiting.Looked).
func (t *Table) Add(w *Waiting) bool {
	if t.polls == nil {
		*t = Table{map[secret.Digest]*Waiting{}, map[secret.Digest]*Waiting{}, map[secret.Digest]*Waiting{}}
	}

	for _, old := range []*Waiting{t.installations[w.Installation], t.polls[w.Poll]} {
		if old != nil {
			t.Remove(old)
		}
	}

	if len(t.polls) >= MaxPending {
		t.relieve(w.At)
	}
	if len(t.polls) >= MaxPending {
		return false
	}

	t.polls[w.Poll], t.codes[w.Code], t.installations[w.Installation] = w, w, w
	return true
}

// Remove removes a request, if it is still in the table.
func (t *Table) Remove(w *Waiting) {
	if t.polls[w.Poll] == w {
		delete(t.polls, w.Poll)
		delete(t.codes, w.Code)
		delete(t.installations, w.Installation)
	}
}

// Code returns the request with this code, or nil.
func (t *Table) Code(d secret.Digest) *Waiting { return t.codes[d] }

// Poll returns the request with this poll secret, or nil.
func (t *Table) Poll(d secret.Digest) *Waiting { return t.polls[d] }

// All returns all requests.
func (t *Table) All() iter.Seq[*Waiting] { return maps.Values(t.polls) }

// Expire removes the expired requests.
func (t *Table) Expire(now time.Time) {
	for w := range t.All() {
		if !w.Waits(now) {
			t.Remove(w)
		}
	}
}

// relieve makes room for new requests. It first removes the expired ones. If that is not enough, it
// removes requests one by one until a sixteenth of the table is free. Each time, it takes the
// network that has the most requests at that moment, and removes the request whose machine has been
// silent for the longest time. relieve has to scan all requests, so it frees many slots at once in
// order to run rarely.
func (t *Table) relieve(now time.Time) {
	t.Expire(now)
	all := slices.SortedFunc(t.All(), func(a, b *Waiting) int { return b.LastPollAt.Compare(a.LastPollAt) })
	rank := map[*Waiting]int{} // position of a request within its network: 1 for the most recently polled

	counts := map[Network]int{}
	for _, w := range all {
		counts[w.From]++
		rank[w] = counts[w.From]
	}

	slices.SortStableFunc(all, func(a, b *Waiting) int { return cmp.Compare(rank[b], rank[a]) })
	for _, w := range all {
		if len(t.polls) <= Relieved {
			return
		}
		if !w.Looked {
			t.Remove(w)
		}
	}
}
