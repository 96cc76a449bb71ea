package storetest

import (
	"fmt"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/machinecred"
	"fleet.example/fleet/planed/store"
)

// Box is a simulated machine.
type Box struct {
	ID       string
	Secret   secret.Text
	Instance string
	Seq      uint64
	Body     wire.CheckBody
}

// Running returns the check-in body that a running machine sends.
func Running(blockers ...string) wire.CheckBody {
	b := wire.CheckBody{HostName: "box", Lifecycle: wire.Lifecycle{State: wire.ReportedRunning}, Readiness: &wire.CheckReadiness{}}
	for _, code := range blockers {
		b.Readiness.Blockers = append(b.Readiness.Blockers, wire.Blocker{Code: code})
	}
	return b
}

// Stopping returns the check-in body that a stopping machine sends.
func Stopping(reason string) wire.CheckBody {
	return wire.CheckBody{Lifecycle: wire.Lifecycle{State: wire.ReportedStopping, StopReason: &reason}}
}

// Base is the time that the suite uses as the present. The clock of the store must be close to
// it.
var Base = time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)

func newBox(t *testing.T, s store.Store, by machine.Requester) *Box {
	t.Helper()
	return admitBox(t, s, by, Base)
}

func admitBox(t *testing.T, s store.Store, by machine.Requester, at time.Time) *Box {
	t.Helper()
	b := &Box{Secret: secret.New("fm_"), Instance: "a", Body: Running()}
	a, err := s.Admit(t.Context(), machine.Admission{By: by, Installation: secret.New("").Digest(), CredentialDigest: b.Secret.Digest()}, at)
	if err != nil || a.Outcome != machinecred.AdmitNew {
		t.Fatal(a, err)
	}
	b.ID = a.Row.ID
	return b
}

// send sends b.Body in a check that is authenticated with sec.
func (b *Box) send(t *testing.T, s store.Store, sec secret.Text, at time.Time) store.CheckInResult {
	t.Helper()
	b.Seq++
	out, err := b.raw(t, s, sec, b.Seq, at)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func (b *Box) raw(t *testing.T, s store.Store, sec secret.Text, seq uint64, at time.Time) (store.CheckInResult, error) {
	t.Helper()
	digest := secret.FromString(fmt.Sprintf("%+v %v", b.Body, b.Body.Readiness)).Digest()
	return s.CheckIn(t.Context(), store.CheckIn{
		Machine:    b.ID,
		Presented:  machine.Bearer(sec.Digest()),
		Header:     wire.CheckInHeader{AgentRunID: b.Instance, Seq: seq},
		BodyDigest: [16]byte(digest[:16]),
		At:         at,
		DecodeBody: func() (*wire.CheckBody, error) { c := b.Body; return &c, nil },
	})
}
