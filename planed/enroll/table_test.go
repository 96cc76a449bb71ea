package enroll

import (
	"encoding/binary"
	"testing"
	"time"

	"fleet.example/fleet/core/secret"
)

// flooded is a table with a clock that advances with every request.
type flooded struct {
	Table
	now time.Time
	n   uint64
}

func (f *flooded) digest() (d secret.Digest) {
	f.n++
	binary.BigEndian.PutUint64(d[:], f.n)
	return d
}

func (f *flooded) add(from NetworkDigest) *PendingRequest {
	f.now = f.now.Add(time.Microsecond)
	w := &PendingRequest{
		InstallationDigest: f.digest(), PollSecretDigest: f.digest(), RequestedAt: f.now, ExpiresAt: f.now.Add(RequestLifetime), SourceNetwork: from,
		CodeDigest: f.digest(),
		LastPollAt: f.now,
	}
	if !f.Add(w) {
		return nil
	}
	return w
}

func (f *flooded) has(w *PendingRequest) bool {
	return w != nil && f.ByPollSecret(w.PollSecretDigest) == w && f.ByCode(w.CodeDigest) == w
}

// Attackers fill the table from several networks. A request must stay in the table if it comes from a network without
// attackers, if its machine keeps polling, or if a person has viewed it.
func TestFloodRemovesOnlySilentRequestsOfLargeNetworks(t *testing.T) {
	for _, networks := range []int{1, 2, 7, 100} {
		f := flooded{now: start}
		flood := func(n int) {
			for i := range n {
				if f.add(NetworkDigest{1, byte(i % networks)}) == nil {
					t.Fatal("a request was refused")
				}
			}
		}

		flood(MaxPending)
		alone, near, looked := f.add(NetworkDigest{2}), f.add(NetworkDigest{1}), f.add(NetworkDigest{1})
		looked.ViewedByUser = true

		share := (MaxPending - MaxPending/16) / networks // how many requests each network keeps
		for range 3 {
			flood((share - 2) * networks)
			near.LastPollAt = f.now // a poll
		}

		for name, w := range map[string]*PendingRequest{"the only one of its network": alone, "one that polls": near, "one that a person has looked at": looked} {
			if !f.has(w) {
				t.Errorf("a flood from %d networks removed %s", networks, name)
			}
		}

		if n := len(f.byPoll); n > MaxPending || n != len(f.byCode) || n != len(f.byInstallation) {
			t.Errorf("the table has %d, %d and %d requests", n, len(f.byCode), len(f.byInstallation))
		}
	}
}

func TestTableIsFullOnlyIfPeopleLookedAtAllRequests(t *testing.T) {
	f := flooded{now: start}
	for range MaxPending {
		f.add(NetworkDigest{}).ViewedByUser = true
	}
	if f.add(NetworkDigest{1}) != nil {
		t.Error("a request was removed although a person has looked at it")
	}
	f.now = f.now.Add(RequestLifetime)
	if f.add(NetworkDigest{1}) == nil {
		t.Error("expired requests make no room")
	}
}
