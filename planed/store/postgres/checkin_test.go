//go:build integration

package postgres

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"reflect"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/pgtest"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/machinecred"
	"fleet.example/fleet/planed/store"
	"fleet.example/fleet/planed/store/kvstore"
	"fleet.example/fleet/planed/store/storetest"
)

// box plays a machine.
type box struct {
	id, run, mark string
	key           secret.Digest
	seq           uint64
	body          byte
	minInterval   time.Duration
}

func admit(t testing.TB, s *Store, n int) (boxes []*box) {
	var rows []*machine.Row
	for range n {
		b := &box{id: wire.NewMachineID(), run: "a", key: secret.New("").Digest()}
		r, _ := machine.New(b.id, machine.Admission{By: storetest.Owner, Installation: b.key, CredentialDigest: b.key, Name: b.id[2:]}, time.Now())
		r.RecordCheckIn(machine.CheckIn{Presented: machine.Bearer(b.key), Header: wire.CheckInHeader{AgentRunID: b.run}}, new(storetest.Running()))
		rows, boxes = append(rows, r), append(boxes, b)
	}
	must(t, s.Import(t.Context(), rows, nil))
	return boxes
}

func (b *box) checkIn(s *Store, at time.Time) (machinecred.Validity, error) {
	b.seq++
	c := machine.CheckIn{Presented: machine.Bearer(b.key), Header: wire.CheckInHeader{AgentRunID: b.run, Seq: b.seq, LastMark: b.mark}, BodyDigest: [16]byte{b.body}, At: at}
	rand.Read(c.MarkToEcho[:])
	b.mark = string(c.MarkToEcho[:])
	did, err := s.CheckIn(context.Background(), store.CheckIn{Machine: b.id, RateLimitInterval: b.minInterval, CheckIn: c,
		DecodeBody: func() (*wire.CheckBody, error) { return new(storetest.Running()), nil }})
	return did.Validity, err
}

func (b *box) want(t testing.TB, s *Store, want machinecred.Validity) {
	t.Helper()
	if got, err := b.checkIn(s, s.opts.Now()); err != nil || got != want {
		t.Errorf("standing %d, %v, want %d", got, err, want)
	}
}

func (b *box) row(t *testing.T, s *Store) *machine.Row {
	t.Helper()
	r, err := s.Machine(t.Context(), b.id)
	must(t, err)
	return r
}

func twoReplicas(t *testing.T) [2]*Store {
	dsn := pgtest.NewDatabase(t).DSN()
	return [2]*Store{open(t, dsn, Options{}), open(t, dsn, Options{})}
}

func TestCheckInsCanAlternateBetweenReplicas(t *testing.T) { // R12, R28
	s := twoReplicas(t)
	b := admit(t, s[0], 1)[0]
	for i := range 6 {
		b.want(t, s[i%2], machinecred.Current)
	}

	before, late := b.row(t, s[0]), *b
	// Replay an old sequence number to s[0]. It must recognize the check-in as late, although the newest check-in went to
	// s[1].
	late.seq, late.body = 4, 9
	if late.want(t, s[0], machinecred.Current); before.CloneSuspected || !reflect.DeepEqual(before, b.row(t, s[1])) {
		t.Errorf("before and after a late check:\n%+v\n%+v", before, b.row(t, s[1]))
	}

	clone := *b
	clone.run = "b"
	for range 4 {
		b.want(t, s[0], machinecred.Current)
		clone.want(t, s[1], machinecred.Current)
	}

	if !b.row(t, s[0]).CloneSuspected {
		t.Error("a clone that uses another replica stays unnoticed")
	}
}

func TestReplicasShareTheCreditOfMachine(t *testing.T) {
	s, now := twoReplicas(t), time.Now()
	b := admit(t, s[0], 1)[0]
	var granted atomic.Int64

	var wg sync.WaitGroup
	for i := range 8 {
		wg.Go(func() {
			for range 100 {
				if _, err := s[i%2].AuthenticateFetch(t.Context(), b.id, machine.Bearer(b.key), now, time.Minute); err == nil {
					granted.Add(1)
				}
			}
		})
	}

	if wg.Wait(); granted.Load() != 48 {
		t.Errorf("%d requests were granted, want 48", granted.Load())
	}
}

func TestChangeWithoutLockDoesNotUndoDeletion(t *testing.T) { // R25
	s := twoReplicas(t)
	b := admit(t, s[0], 1)[0]
	remove := sync.OnceValue(func() error {
		_, err := s[1].EditMachine(t.Context(), b.id, store.MachineChange{By: storetest.Owner, At: time.Now(), Delete: true})
		return err
	})

	must(t, backend{s[0]}.UpdateMachine(t.Context(), func(t kvstore.Tx) error {
		r, err := t.Machine(b.id)
		if err = cmp.Or(err, remove()); err == nil {
			t.PutMachine(r)
		}
		return err
	}))
	b.want(t, s[0], machinecred.Revoked)
}

func TestPlainCheckInWritesOneRowAndUnauthenticatedNone(t *testing.T) {
	db := pgtest.NewDatabase(t)
	s := open(t, db.DSN(), Options{})
	b := admit(t, s, 1)[0]
	unauthenticated := box{id: b.id, key: secret.New("").Digest()}
	for range 5 {
		b.want(t, s, machinecred.Current)
		unauthenticated.want(t, s, machinecred.Unknown)
	}
	if got := sql(t, db, "SELECT revision, turn FROM machine, seen"); got != "0|5" {
		t.Errorf("writes to machine and seen: %s", got)
	}
}

func TestOnlyOutageOfWholePlaneStopsSilence(t *testing.T) { // R19
	db, clock := pgtest.NewDatabase(t), storetest.NewClock(storetest.Base)
	s := open(t, db.DSN(), Options{Now: clock.Now, Offline: true}) // the test sends the heartbeats
	b := admit(t, s, 1)[0]
	policy := machine.Policy{ConfiguredInterval: 5 * time.Minute}
	s.SetPolicy(policy)

	// outage lets time pass without a heartbeat.
	outage := func(d time.Duration) {
		sql(t, db, "UPDATE epoch SET beat = 0")
		clock.Advance(d)
		must(t, s.heartbeat(t.Context()))
	}

	want := func(presence string) {
		t.Helper()
		n, err := s.MachineStats(t.Context(), store.Selection{Presence: presence, Policy: policy, Now: clock.Now()}, "")
		if got, _ := policy.Presence(b.row(t, s).LastCheckIn, clock.Now(), s.Epoch()); got != presence || n.All != 1 {
			t.Fatalf("the machine is %s, want %s; the census selects %d, %v", got, presence, n.All, err)
		}
	}

	outage(0)
	b.want(t, s, machinecred.Current)
	outage(time.Hour)
	want(wire.Present)

	// Between two outages, the plane runs for less than one interval. The machine's next check-in may not have been due
	// in that time, so the machine stays present.
	clock.Advance(3 * time.Minute)
	sql(t, db, fmt.Sprint("UPDATE epoch SET alive = ", unixMicros(clock.Now())))
	outage(time.Hour)
	want(wire.Present)
	clock.Advance(time.Hour)
	sql(t, db, fmt.Sprint("UPDATE epoch SET alive = ", unixMicros(clock.Now()))) // another replica was up meanwhile
	s = open(t, db.DSN(), Options{Now: clock.Now})
	want(wire.Absent)
}
