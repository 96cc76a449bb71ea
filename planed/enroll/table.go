package enroll

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"time"

	"fleet.example/fleet/core/secret"
)

// PendingRequest is a pending enrollment request, together with the state that a Table tracks for it.
type PendingRequest struct {
	Request
	CodeDigest   secret.Digest
	LastPollAt   time.Time // time of the last poll, or of the request if there was no poll yet
	ViewedByUser bool      // a person has viewed the request, so it must not be evicted
	Decided      bool      // the request was approved or denied, and the store is saving that decision
}

// Table holds the requests that wait for approval: at most MaxPending, and at most one for each
// installation. A Table has no lock, so it must not be used by several goroutines at once.
type Table struct {
	byPoll, byCode, byInstallation map[secret.Digest]*PendingRequest // all requests, keyed by the digest of the poll secret, code or installation ID
}

// Add inserts a request, replacing any with the same installation ID or poll secret. If the table is full, Add
// evicts other requests. It returns false if all of them are protected from eviction (see PendingRequest.ViewedByUser).
func (t *Table) Add(w *PendingRequest) bool {
	if t.byPoll == nil {
		*t = Table{map[secret.Digest]*PendingRequest{}, map[secret.Digest]*PendingRequest{}, map[secret.Digest]*PendingRequest{}}
	}

	for _, old := range []*PendingRequest{t.byInstallation[w.InstallationDigest], t.byPoll[w.PollSecretDigest]} {
		if old != nil {
			t.Remove(old)
		}
	}

	if len(t.byPoll) >= MaxPending {
		t.evict(w.RequestedAt)
	}
	if len(t.byPoll) >= MaxPending {
		return false
	}

	t.byPoll[w.PollSecretDigest], t.byCode[w.CodeDigest], t.byInstallation[w.InstallationDigest] = w, w, w
	return true
}

// Remove removes a request, if it is still in the table.
func (t *Table) Remove(w *PendingRequest) {
	if t.byPoll[w.PollSecretDigest] == w {
		delete(t.byPoll, w.PollSecretDigest)
		delete(t.byCode, w.CodeDigest)
		delete(t.byInstallation, w.InstallationDigest)
	}
}

// ByCode returns the request with this code, or nil.
func (t *Table) ByCode(d secret.Digest) *PendingRequest { return t.byCode[d] }

// ByPollSecret returns the request with this poll secret, or nil.
func (t *Table) ByPollSecret(d secret.Digest) *PendingRequest { return t.byPoll[d] }

// All returns all requests.
func (t *Table) All() iter.Seq[*PendingRequest] { return maps.Values(t.byPoll) }

// Expire removes the expired requests.
func (t *Table) Expire(now time.Time) {
	for w := range t.All() {
		if !w.IsUnexpired(now) {
			t.Remove(w)
		}
	}
}

// evict makes room for new requests. It first removes the expired ones. If that is not enough, it
// removes requests one by one until a sixteenth of the table is free. Each time, it takes the
// network that has the most requests at that moment, and removes the request whose machine has been
// silent for the longest time. evict has to scan all requests, so it frees many slots at once in
// order to run rarely.
func (t *Table) evict(now time.Time) {
	t.Expire(now)
	all := slices.SortedFunc(t.All(), func(a, b *PendingRequest) int { return b.LastPollAt.Compare(a.LastPollAt) })
	rank := map[*PendingRequest]int{} // position of a request within its network: 1 for the most recently polled

	counts := map[NetworkDigest]int{}
	for _, w := range all {
		counts[w.SourceNetwork]++
		rank[w] = counts[w.SourceNetwork]
	}

	slices.SortStableFunc(all, func(a, b *PendingRequest) int { return cmp.Compare(rank[b], rank[a]) })
	for _, w := range all {
		if len(t.byPoll) <= PendingAfterEviction {
			return
		}
		if !w.ViewedByUser {
			t.Remove(w)
		}
	}
}
