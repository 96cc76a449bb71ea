package plane

import (
	"bytes"
	"encoding/json"
	"errors"
	"net/http"
	"testing"

	"fleet.example/fleet/contrib/test/fakeplane"
	"fleet.example/fleet/core/protocol/wire"
)

func TestOnlyClaimMayHaveLongAnswer(t *testing.T) { // R17
	p, doc := fakeplane.Start(t)
	o := Orders{connect(t, p), cred(doc)}
	sealed := bytes.Repeat([]byte{7}, wire.MaxSealedOrder)
	p.Answer = func(w http.ResponseWriter, r *http.Request) bool {
		b, _ := json.Marshal(wire.OrderOffer{ID: "large", Sealed: sealed})
		w.Write(b)
		return true
	}
	offer, err := o.ClaimOrder(t.Context(), wire.OrderClaim{})
	if err != nil || !bytes.Equal(offer.Sealed, sealed) {
		t.Errorf("%d bytes, %v", len(offer.Sealed), err)
	}
	if _, err := o.RenewOrder(t.Context(), "large"); err == nil {
		t.Error("a long answer to another request is accepted")
	}
}

func TestUnknownOrderIsRejected(t *testing.T) {
	p, doc := fakeplane.Start(t)
	o := Orders{connect(t, p), cred(doc)}
	var r *Refusal
	if _, err := o.ReportOrder(t.Context(), "a", wire.OrderReport{State: wire.OrderDone}); !errors.As(err, &r) || !r.Rejected() {
		t.Errorf("%v", err)
	}
	o.Credential.Machine = wire.NewMachineID()
	if _, err := o.ReportOrder(t.Context(), "a", wire.OrderReport{}); !errors.As(err, &r) || r.Rejected() {
		t.Errorf("a refused credential looks like an unknown order: %v", err)
	}
}
