package api

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/order"
	"fleet.example/fleet/planed/store"
)

func submission(machine, id string, expires time.Time) *wire.OrderSubmission {
	return &wire.OrderSubmission{MachineID: machine, ID: id, ContentDigest: secret.FromString(id).Digest().Hex(), ExpiresAt: wire.Time{Time: expires},
		SealedOrder: append(append([]byte{}, sealedPrefix...), id...)}
}

// as sends body as JSON, with the credential w.creds[who]. It decodes a successful answer into out.
func (w *world) as(who, method, path string, body, out any) int {
	w.t.Helper()
	text := ""
	if body != nil {
		b, err := json.Marshal(body)
		must(w.t, err)
		text = string(b)
	}

	rec := w.do(method, path, w.creds[who], text)
	if rec.Code == http.StatusOK && out != nil {
		must(w.t, json.Unmarshal(rec.Body.Bytes(), out))
	}

	return rec.Code
}

func TestOrderTravelsToMachineAndBack(t *testing.T) { // R36, R38, R39
	w := newWorld(t, machine.Policy{ConfiguredInterval: 30 * time.Second})
	announced := func() bool {
		rec := w.checkIn(w.id, w.key, "instance=a; seq=1", `{"lifecycle":{"state":"running"}}`)
		if rec.Code != http.StatusOK {
			t.Fatalf("checkIn: got status %v, body %v; want status 200", rec.Code, rec.Body)
		}
		return strings.Contains(rec.Body.String(), `"orders_waiting":true`)
	}
	if announced() {
		t.Error("a check announces an order before there is one")
	}

	sub := submission(w.id, "one", w.clock.Now().Add(time.Hour))
	var o wire.OrderRecord
	for range 2 { // the first answer was lost, so the request is repeated
		if code := w.as("member", "POST", wire.PathOrders, sub, &o); code != http.StatusOK || o.State != wire.OrderWaiting || o.Submitter != "member" {
			t.Fatalf(`POST PathOrders: got status %v, %+v; want status 200, State = wire.OrderWaiting and Submitter = "member"`, code, o)
		}
	}

	other := *sub
	other.ContentDigest = secret.FromString("other").Digest().Hex()
	if code := w.as("member", "POST", wire.PathOrders, other, nil); code != http.StatusConflict {
		t.Errorf("another order with the same ID: %d", code)
	}
	if !announced() {
		t.Error("no check announces the order")
	}

	var offer wire.OrderOffer
	for range 2 { // the first answer was lost, so the request is repeated
		if code := w.as("machine", "POST", wire.PathOrderClaim, wire.OrderClaim{}, &offer); code != http.StatusOK ||
			offer.OrderID != "one" || string(offer.SealedOrder) != string(sub.SealedOrder) || offer.LeaseS <= 0 {
			t.Fatalf("POST PathOrderClaim: got status %v, offer %v; want status 200 and order one, unchanged, with a lease", code, offer)
		}
	}

	if announced() {
		t.Error("a check announces an order that the machine has")
	}

	offer = wire.OrderOffer{}
	if code := w.as("machine", "POST", wire.PathOrderClaim, wire.OrderClaim{HaveClaimedOrders: []string{"one"}}, &offer); code != http.StatusOK ||
		offer.OrderID != "" || offer.NextClaimS <= 0 {
		t.Errorf("POST PathOrderClaim: got status %v, offer %v; want status 200, empty offer.OrderID and offer.NextClaimS above 0", code, offer)
	}

	path := wire.PathOrders + "/" + w.id + "/one"
	if code := w.as("member", "POST", path+"/cancel", nil, nil); code != http.StatusConflict {
		t.Errorf("an order that the machine has is cancelled: %d", code)
	}

	report := func(r wire.OrderReport) (l wire.OrderLease) {
		t.Helper()
		if code := w.as("machine", "POST", "/v1/orders/one/state", r, &l); code != http.StatusOK {
			t.Fatalf("POST /v1/orders/one/state: got status %v, want status 200", code)
		}
		return l
	}

	if l := report(wire.OrderReport{State: wire.OrderRunning}); l.LeaseS <= 0 {
		t.Errorf("report: got %+v, want LeaseS above 0", l)
	}

	w.clock.Advance(order.Lease + time.Second)
	if w.as("member", "GET", path, nil, &o); o.State != wire.OrderRunning || !o.Silent || o.StartedAt == nil {
		t.Errorf("got %+v, want State = wire.OrderRunning, Silent = true and StartedAt set", o)
	}

	if code := w.as("machine", "POST", "/v1/orders/one/renew", nil, nil); code != http.StatusOK {
		t.Errorf("POST /v1/orders/one/renew: got status %v, want status 200", code)
	}

	o = wire.OrderRecord{}
	if w.as("member", "GET", path, nil, &o); o.Silent {
		t.Errorf("got %+v, want Silent = false", o)
	}

	exit := 3
	for range 2 {
		if l := report(wire.OrderReport{State: wire.OrderDone, ExitCode: &exit}); l.LeaseS != 0 {
			t.Errorf("report: got %+v, want LeaseS = 0", l)
		}
	}

	var all wire.Orders
	if w.as("owner", "GET", wire.PathOrders+"?state=done&machine="+w.id, nil, &all); len(all.Orders) != 1 ||
		all.Orders[0].Exit == nil || *all.Orders[0].Exit != 3 {
		t.Errorf("got all %+v, want 1 entry in all.Orders, all.Orders[0].Exit set and *all.Orders[0].Exit = 3", all)
	}
}

// A laptop that sleeps for months gets a new order every night. The plane refuses the first order
// that exceeds a limit. Other persons and machines are not affected.
func TestTooManyOrdersAreRefusedWithExplanation(t *testing.T) {
	w := newWorld(t, machine.Policy{ConfiguredInterval: 30 * time.Second})
	refused := ""
	for i := 0; refused == "" && i < 1000; i++ {
		b, err := json.Marshal(submission(w.id, "night-"+strconv.Itoa(i), w.clock.Now().Add(time.Hour)))
		must(t, err)
		if rec := w.do("POST", wire.PathOrders, w.creds["member"], string(b)); rec.Code != http.StatusOK {
			refused = strconv.Itoa(rec.Code) + rec.Body.String()
		}
	}

	for _, words := range []string{"409", wire.CodeTooManyOrders, "256 unfinished orders of member for this machine", "fleet order ls --machine " + w.id} {
		if !strings.Contains(refused, words) {
			t.Errorf("the refusal does not contain %q: %s", words, refused)
		}
	}

	if code := w.as("member", "POST", wire.PathOrders, submission(w.mine, "a", w.clock.Now().Add(time.Hour)), nil); code != http.StatusOK {
		t.Errorf("another machine: %d", code)
	}
	if code := w.as("owner", "POST", wire.PathOrders, submission(w.id, "a", w.clock.Now().Add(time.Hour)), nil); code != http.StatusOK {
		t.Errorf("another person: %d", code)
	}
}

func TestLockNamesMachinesThatAcceptTheKey(t *testing.T) { // R37
	w := newWorld(t, machine.Policy{ConfiguredInterval: 30 * time.Second})
	key := "SHA256:" + base64.RawStdEncoding.EncodeToString(make([]byte, 32))
	_, err := w.store.ChangePerson(t.Context(), store.PersonChange{
		By:         machine.Requester{AuditActor: "local:test", HasOwnerRole: true},
		At:         w.clock.Now(),
		PersonName: "member",
		AddKey:     &store.Key{Fingerprint: key, Key: "k"},
	})

	must(t, err)
	if rec := w.checkIn(w.id, w.key, "instance=a; seq=1",
		`{"lifecycle":{"state":"running"},"signers":["`+key+`","SHA256:x","nonsense"]}`); rec.Code != http.StatusOK {
		t.Fatalf("checkIn: got status %v, body %v; want status 200", rec.Code, rec.Body)
	}

	if got := w.row(w.id).Reported.Signers; !slices.Equal(got, []string{key}) {
		t.Errorf("the plane stored the signers %q", got)
	}

	for range 2 {
		if code := w.as("member", "POST", wire.PathOrders, submission(w.id, "a", w.clock.Now().Add(time.Hour)), nil); code != http.StatusOK {
			t.Fatalf("POST PathOrders: got status %v, want status 200", code)
		}
	}

	var did wire.PersonChanged
	if code := w.as("owner", "POST", wire.PathPersons+"/member/lock", nil, &did); code != http.StatusOK {
		t.Fatalf("POST request: got status %v, want status 200", code)
	}
	if did.CancelledOrders != 1 || did.StillOwnedMachines != 1 || !slices.Equal(did.StillSignerOn, []wire.SignerOn{{Machine: w.id, KeyFingerprint: key}}) {
		t.Errorf("lock: got %+v, want 1 order and the 1 machine that accepts the key", did)
	}
}

// A machine has sent the same body in every check-in since before the plane was updated. The updated plane must parse
// this body again, because it reads fields that the older plane ignored.
func TestUpdatedPlaneReadsNewFieldsOfKnownBody(t *testing.T) {
	w := newWorld(t, machine.Policy{ConfiguredInterval: 30 * time.Second})
	body := `{"lifecycle":{"state":"running"},"signers":["SHA256:` + base64.RawStdEncoding.EncodeToString(make([]byte, 32)) + `"]}`
	sum := sha256.Sum256([]byte(body))
	_, err := w.store.CheckIn(t.Context(), store.CheckIn{Machine: w.id, Presented: machine.Bearer(w.key.Digest()),
		Header: wire.CheckInHeader{AgentRunID: "a", Seq: 1}, BodyDigest: [16]byte(sum[:16]), At: w.clock.Now(), // an older planed computes the digest without bodyFormat
		DecodeBody: func() (*wire.CheckBody, error) {
			return &wire.CheckBody{Lifecycle: wire.Lifecycle{State: wire.ReportedRunning}}, nil
		}})

	must(t, err)
	w.checkIn(w.id, w.key, "instance=a; seq=2", body)
	if len(w.row(w.id).Reported.Signers) != 1 {
		t.Error("the plane did not read the signers")
	}
}
