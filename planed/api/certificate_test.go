package api

import (
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/ca"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/machinecred"
	"fleet.example/fleet/planed/store"
)

var authority = sync.OnceValues(func() (*ca.Authority, error) {
	rootKey, err := ca.NewKey()
	if err != nil {
		return nil, err
	}

	key, err := ca.NewKey()
	if err != nil {
		return nil, err
	}

	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	root, err := ca.NewRoot(rootKey, now)
	if err != nil {
		return nil, err
	}

	inter, err := ca.NewIntermediate(root, rootKey, key, now)
	return &ca.Authority{Root: root, Intermediate: inter, IntermediateKey: key, PlaneURL: "https://plane.example", Now: time.Now, TrustDomain: "plane.example"}, err
})

func anAuthority(t testing.TB) *ca.Authority {
	t.Helper()
	a, err := authority()
	if err != nil {
		t.Fatal(err)
	}
	return a
}

func aRequest(t testing.TB) string {
	t.Helper()
	key, err := ca.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, key)
	if err != nil {
		t.Fatal(err)
	}
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: der}))
}

// If a person asks a machine to move to mutual TLS, an old agent that does not support it only rotates its secret.
// The request must then stay open. If a person withdraws the request, a key that was certified for the move can no
// longer be used.
func TestMachineMovesOnlyToRequestedCredentialKind(t *testing.T) { // R16, R27
	w := newWorld(t, machine.Policy{ConfiguredInterval: 30 * time.Second})
	ask := func(kind string) wire.Machine {
		t.Helper()
		body, _ := json.Marshal(wire.AskRequest{Kind: "rotate", CredentialKind: kind})
		rec := w.do("POST", wire.PathMachines+"/"+w.id+"/requests", w.creds["owner"], string(body))
		var m wire.Machine
		if err := json.Unmarshal(rec.Body.Bytes(), &m); err != nil || rec.Code != http.StatusOK {
			t.Fatalf("json.Unmarshal: got status %d, body %s; want status 200 and no error", rec.Code, rec.Body)
		}
		return m
	}

	checkIn := func(body string) (int, wire.CheckAnswer) {
		t.Helper()
		rec := w.do("POST", wire.PathCheckIn, w.creds["machine"], body, wire.HeaderCheckIn, "instance=a; seq=1")
		var a wire.CheckAnswer
		json.Unmarshal(rec.Body.Bytes(), &a)
		return rec.Code, a
	}

	certify := func() int {
		body, _ := json.Marshal(wire.CertificateRequest{CSR: aRequest(t)})
		return w.do("POST", wire.PathCertificate, w.creds["machine"], string(body)).Code
	}

	checkIn(`{"lifecycle":{"state":"running"}}`)
	if code := certify(); code != http.StatusUnauthorized {
		t.Errorf("without a request to move, certifying a key gets %d", code)
	}

	up := ask(wire.KindMTLS)
	if up.Requests.RotateToKind == nil || *up.Requests.RotateToKind != wire.KindMTLS {
		t.Errorf("ask(wire.KindMTLS): got %+v, want up.Requests.RotateToKind set and *up.Requests.RotateToKind = wire.KindMTLS", up.Requests)
	}

	if again := ask(wire.KindMTLS); !again.Requests.Rotate.Equal(up.Requests.Rotate.Time) {
		t.Error("a second request did not join the first")
	}
	if again := ask(""); !again.Requests.Rotate.Equal(up.Requests.Rotate.Time) {
		t.Error("a request to rotate did not join the request to move")
	}

	_, a := checkIn(`{"lifecycle":{"state":"running"},"name":"b"}`)
	if a.Requests.RotateToKind != wire.KindMTLS || a.Requests.RotateRequestedAt == nil {
		t.Fatalf("checkIn: got %+v, want Requests.RotateToKind = wire.KindMTLS and Requests.RotateRequestedAt set", a.Requests)
	}

	echo, _ := json.Marshal(wire.CheckBody{Lifecycle: wire.Lifecycle{State: "running"}, EchoedRequests: wire.Requests{RotateRequestedAt: a.Requests.RotateRequestedAt}})
	if _, a = checkIn(string(echo)); a.Requests.RotateRequestedAt == nil {
		t.Error("a check with the bearer secret cleared the request to move")
	}

	if code := certify(); code != http.StatusOK {
		t.Fatalf("certify: got status %v, want status 200", code)
	}

	down := ask(wire.KindBearer)
	if !down.Requests.Rotate.After(up.Requests.Rotate.Time) || *down.Requests.RotateToKind != wire.KindBearer {
		t.Errorf("ask(wire.KindBearer): got %+v, want a newer request for a bearer credential", down.Requests)
	}

	row, err := w.store.Machine(t.Context(), w.id)
	if err != nil || !row.Credential.MTLS.StagedKey.IsZero() || row.Credential.MTLS.Enabled {
		t.Errorf("Machine: got row.Credential.MTLS %+v, error %v; want no staged key and no mutual TLS", row.Credential.MTLS, err)
	}

	if code := certify(); code != http.StatusUnauthorized {
		t.Errorf("certify: got status %v, want status 401", code)
	}

	for kind, want := range map[string]int{"mtls2": 400, "MTLS": 400} {
		if rec := w.do("POST", wire.PathMachines+"/"+w.id+"/requests", w.creds["owner"], `{"kind":"rotate","credential_kind":"`+kind+`"}`); rec.Code != want {
			t.Errorf("%s: POST request: got status %d, want %v", kind, rec.Code, want)
		}
	}

	if rec := w.do("POST", wire.PathMachines+"/"+w.id+"/requests", w.creds["owner"],
		`{"kind":"logs","credential_kind":"mtls"}`); rec.Code != http.StatusBadRequest {
		t.Errorf("POST request: got status %v, want status 400", rec.Code)
	}
}

func TestMetricsCountCertificatesByExpiry(t *testing.T) {
	w := newWorld(t, machine.Policy{ConfiguredInterval: 30 * time.Second})
	by := machine.Requester{AuditActor: "person:owner", Person: "owner", HasOwnerRole: true}
	if _, err := w.store.EditMachine(t.Context(), w.id, store.MachineChange{
		By:      by,
		At:      w.clock.Now(),
		Request: &machine.Request{Kind: "rotate", TargetCredentialKind: machinecred.MutualTLS},
	}); err != nil {
		t.Fatal(err)
	}

	key := [32]byte{1}
	if did, err := w.store.AuthorizeCertificate(t.Context(), store.Certification{
		Machine:      w.id,
		BearerDigest: w.key.Digest(), NewKeyDigest: key, CertExpiresAt: w.clock.Now().Add(90 * time.Minute), At: w.clock.Now(),
	}); err != nil || did.PresentedValidity != machinecred.Current {
		t.Fatalf("AuthorizeCertificate: got did %v, error %v; want did.PresentedValidity = %v and no error", did, err, machinecred.Current)
	}

	if did, err := w.store.CheckIn(t.Context(), store.CheckIn{
		Machine:   w.id,
		Presented: machine.PresentedCredential{Digest: key, IsCertKey: true}, At: w.clock.Now(),
		Header:     wire.CheckInHeader{AgentRunID: "a", Seq: 1},
		DecodeBody: func() (*wire.CheckBody, error) { return &wire.CheckBody{}, nil },
	}); err != nil || did.Validity != machinecred.Next {
		t.Fatalf("CheckIn: got did %v, error %v; want did.Validity = %v and no error", did, err, machinecred.Next)
	}

	rec := w.metrics()
	for _, line := range []string{
		`fleet_machine_certificate_remaining_seconds_bucket{le="3600"} 0`,
		`fleet_machine_certificate_remaining_seconds_bucket{le="7200"} 1`,
		`fleet_machine_certificate_remaining_seconds_sum 5400`,
		`fleet_machine_certificate_remaining_seconds_count 1`,
	} {
		if !strings.Contains(rec, line+"\n") {
			t.Errorf("%s is missing", line)
		}
	}

	if strings.Contains(rec, w.id) {
		t.Error("a machine is named")
	}
}
