package storetest

import (
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

func shortCheckIns(t *testing.T, f Fixture) { // R45
	s := f.Open(t)
	b := newBox(t, s, Owner)
	b.send(t, s, b.Secret, Base)
	stored := row(t, s, b.ID).Reported.BodyDigest

	send := func(start []byte, at time.Time) store.CheckInResult {
		b.Seq++
		c := machine.CheckIn{Presented: machine.Bearer(b.Secret.Digest()),
			Header: wire.CheckInHeader{AgentRunID: b.Instance, Seq: b.Seq}, At: at, IsShort: true}
		copy(c.BodyDigest[:], start)
		out, err := s.CheckIn(t.Context(), store.CheckIn{Machine: b.ID, CheckIn: c})
		if err != nil {
			t.Fatal(err)
		}
		return out
	}

	accepted := Base.Add(time.Second)
	if send(stored[:len(wire.ShortBodyDigest{})], accepted).NeedsFullCheckIn {
		t.Error("the store asks for a body that it has")
	}
	if !send([]byte("other!"), Base.Add(2*time.Second)).NeedsFullCheckIn {
		t.Error("the store accepts a short check for another body")
	}

	if r := row(t, s, b.ID); !r.LastCheckIn.Equal(accepted) || r.Reported.BodyDigest != stored {
		t.Errorf("the last check was at %s, want %s; the digest is %x, want %x", r.LastCheckIn, accepted, r.Reported.BodyDigest, stored)
	}
}

func resultBringsFacts(t *testing.T, f Fixture) { // R18, R45
	r := newRollout(t, f, 1, wire.Pacing{})
	b := r.boxes[0]
	b.Body.Facts = map[string]string{"till": "1"}
	b.send(t, r.s, b.Secret, r.now)
	r.single(b, "deploy", Owner, nil)
	r.gets(b, "deploy")
	r.report(b, "deploy", &wire.OrderReport{State: wire.OrderDone, ExitCode: new(0), Facts: map[string]string{"till": "2", "peer": "192.0.2.7"}})
	if got := row(t, r.s, b.ID).Reported.Facts; got["till"] != "2" || got["peer"] != "[address]" {
		t.Errorf("after the result, the facts are %v", got)
	}

	b.send(t, r.s, b.Secret, r.now.Add(time.Minute)) // the same body as before, as after a change that was taken back
	if got := row(t, r.s, b.ID).Reported.Facts; got["till"] != "1" {
		t.Errorf("after the next check, the facts are %v", got)
	}
}
