package plane

import (
	"bytes"
	"encoding/json"
	"errors"
	"net/http"
	"sync/atomic"
	"testing"

	"fleet.example/fleet/contrib/test/fakeplane"
	"fleet.example/fleet/core/protocol/wire"
)

func TestOnlyClaimMayHaveLongAnswer(t *testing.T) { // R17
	p, doc := fakeplane.Start(t)
	o := OrderClient{connect(t, p), cred(doc)}
	sealed := bytes.Repeat([]byte{7}, wire.MaxSealedOrder)
	p.Answer = func(w http.ResponseWriter, r *http.Request) bool {
		b, _ := json.Marshal(wire.OrderOffer{OrderID: "large", SealedOrder: sealed})
		w.Write(b)
		return true
	}

	offer, err := o.ClaimOrder(t.Context(), wire.OrderClaim{})
	if err != nil || !bytes.Equal(offer.SealedOrder, sealed) {
		t.Errorf("%d bytes, %v", len(offer.SealedOrder), err)
	}

	if _, err := o.RenewOrder(t.Context(), "large"); err == nil {
		t.Error("a long answer to another request is accepted")
	}
}

func TestUnknownOrderIsRejected(t *testing.T) {
	p, doc := fakeplane.Start(t)
	o := OrderClient{connect(t, p), cred(doc)}
	var r *Refusal
	if _, err := o.ReportOrder(t.Context(), "a", wire.OrderReport{State: wire.OrderDone}); !errors.As(err, &r) || !r.IsPermanent() {
		t.Errorf("ReportOrder: got %v, want a rejection", err)
	}
	o.Credential.MachineID = wire.NewMachineID()
	if _, err := o.ReportOrder(t.Context(), "a", wire.OrderReport{}); !errors.As(err, &r) || r.IsPermanent() {
		t.Errorf("a refused credential looks like an unknown order: %v", err)
	}
}

func TestRequestOnDeadKeptConnectionIsRepeatedOnce(t *testing.T) {
	p, doc := fakeplane.Start(t)
	o := OrderClient{connect(t, p), cred(doc)}
	var requests, cuts atomic.Int32

	p.Answer = func(w http.ResponseWriter, r *http.Request) bool {
		requests.Add(1)
		if cuts.Add(-1) >= 0 {
			w.Header().Set("Content-Length", "100") // net/http itself repeats no request whose answer has begun
		}
		w.Write([]byte("{}"))
		return true
	}

	for _, c := range []struct {
		cuts, requests int32
		fails          bool
	}{{0, 1, false}, {1, 2, false}, {2, 2, true}, {1, 1, true}} { // the last request begins on a new connection
		cuts.Store(c.cuts)
		requests.Store(0)
		if _, err := o.RenewOrder(t.Context(), "a"); (err != nil) != c.fails || requests.Load() != c.requests {
			t.Errorf("%+v: %d requests, %v", c, requests.Load(), err)
		}
	}
}
