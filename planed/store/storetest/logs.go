package storetest

import (
	"errors"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

func (b *Box) sendRequest(t *testing.T, s store.Store, kind string, lines int) machine.PendingRequests {
	t.Helper()
	r, err := s.EditMachine(t.Context(), b.ID, store.MachineChange{By: Owner, At: Base, Request: &machine.Request{Kind: kind, LogLines: lines}})
	if err != nil {
		t.Fatal(err)
	}
	return r.PendingRequests
}

func (b *Box) upload(t *testing.T, s store.Store, request time.Time, text string) (store.LogUploadResult, error) {
	return s.UploadLog(t.Context(), store.LogUpload{RequestedAt: request,
		Machine: b.ID, Presented: machine.Bearer(b.Secret.Digest()), At: Base, RateLimitInterval: machine.IntervalFloor,
		DecodeContent: func() ([]byte, bool, error) { return []byte(text), false, nil }})
}

func uploads(t *testing.T, f Fixture) { // R16
	s := f.Open(t)
	defer func() { s.Close() }()
	b := newBox(t, s, Member)
	stores := func(want bool, b *Box, request time.Time, text string) {
		t.Helper()
		if did, err := b.upload(t, s, request, text); err != nil || did.Stored != want {
			t.Fatal(text, did, err)
		}
	}
	stores(false, b, time.Time{}, "not requested")
	first := b.sendRequest(t, s, wire.RequestLogs, 50)
	if got := b.sendRequest(t, s, wire.RequestLogs, 10); got != first {
		t.Fatal("a request for fewer lines was not merged into the pending request:", got)
	}
	second := b.sendRequest(t, s, wire.RequestLogs, 500)
	stores(false, b, first.LogsRequestedAt, "too few lines")
	stores(false, &Box{ID: b.ID, Secret: newBox(t, s, Other).Secret}, second.LogsRequestedAt, "from another machine")

	f.Crash(t, s)
	s = f.Open(t)
	for range 2 { // the second check-in is a plain one
		if got := b.send(t, s, b.Secret, Base).PendingRequests; !got.LogsRequestedAt.Equal(second.LogsRequestedAt) || got.LogLines != 500 {
			t.Fatal(got)
		}
	}
	stores(true, b, second.LogsRequestedAt, "the log")
	stores(false, b, second.LogsRequestedAt, "repeated")

	f.Crash(t, s)
	s = f.Open(t)
	if got := b.send(t, s, b.Secret, Base).PendingRequests; got != (machine.PendingRequests{}) {
		t.Fatal(got)
	}
	for _, by := range []machine.Requester{Member, Owner} {
		if log, err := s.UploadedLog(t.Context(), b.ID, by, Base.Add(wire.LogLifetime-1)); err != nil || string(log.Compressed) != "the log" {
			t.Fatal(log, err)
		}
	}
	if _, err := s.UploadedLog(t.Context(), b.ID, Other, Base); !errors.Is(err, machine.ErrNotYours) {
		t.Fatal(err)
	}
	if _, err := s.UploadedLog(t.Context(), b.ID, Member, Base.Add(wire.LogLifetime)); !errors.Is(err, store.ErrNoLog) {
		t.Fatal(err)
	}
}

func uploadLimit(t *testing.T, f Fixture) { // R17
	s := f.Open(t)
	defer s.Close()

	b := newBox(t, s, Owner)
	for i := 1; i <= 7; i++ {
		_, err := b.upload(t, s, b.sendRequest(t, s, wire.RequestLogs, 0).LogsRequestedAt, "log")
		if errors.As(err, new(*store.RateLimitError)) != (i == 7) {
			t.Fatalf("upload %d: %v", i, err)
		}
	}

	did, err := s.CheckIn(t.Context(), store.CheckIn{Machine: b.ID, RateLimitInterval: machine.IntervalFloor,
		Presented: machine.Bearer(b.Secret.Digest()), Header: wire.CheckInHeader{AgentRunID: "a", Seq: 1}, At: Base,
		DecodeBody: func() (*wire.CheckBody, error) { return &b.Body, nil }})
	if err != nil || did.PendingRequests.LogsRequestedAt.IsZero() {
		t.Fatal("want an accepted check that reports the pending log request, got", did, err)
	}
}

func probeRequests(t *testing.T, f Fixture) { // R16
	s := f.Open(t)
	defer s.Close()

	b := newBox(t, s, Owner)
	first, second := b.sendRequest(t, s, wire.RequestProbe, 0), b.sendRequest(t, s, wire.RequestProbe, 0)
	b.Body.EchoedRequests.ProbeRequestedAt = &first.ProbeRequestedAt
	if got := b.send(t, s, b.Secret, Base).PendingRequests; !got.ProbeRequestedAt.Equal(second.ProbeRequestedAt) {
		t.Fatal(got)
	}

	b.Body.EchoedRequests.ProbeRequestedAt = &second.ProbeRequestedAt
	if got := b.send(t, s, b.Secret, Base).PendingRequests; !got.ProbeRequestedAt.IsZero() {
		t.Fatal(got)
	}
}
