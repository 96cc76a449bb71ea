package api

import (
	"crypto/ed25519"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/enroll"
	"fleet.example/fleet/planed/machine"
)

func (w *world) askAgain(id string, credential secret.Text, change func(*wire.Readmission)) *httptest.ResponseRecorder {
	req := wire.Readmission{MachineID: id, CredentialGeneration: 2, CredentialDigest: credential.Digest().Hex(),
		InstallationDigest: secret.FromString("disk").Digest().Hex(), ExpiresAt: wire.NewReadmissionExpiry(w.clock.Now()), Signature: make([]byte, ed25519.SignatureSize)}
	if change != nil {
		change(&req)
	}
	body, err := json.Marshal(req)
	must(w.t, err)
	return w.do("POST", wire.PathEnrollAgain, id+"."+credential.Reveal(), string(body))
}

func TestReadmissionsGetSameAnswerWithoutGateToken(t *testing.T) { // R22, R57
	w, _, _ := gatedWorld(t)
	w.do("DELETE", wire.PathMachines+"/"+w.mine, w.creds["owner"], "")
	forgotten := wire.NewMachineID()
	own := secret.New("fm_")

	want := w.askAgain(forgotten, own, nil).Body.String()
	for name, rec := range map[string]*httptest.ResponseRecorder{
		"repeated":           w.askAgain(forgotten, own, nil),
		"a copy of the disk": w.askAgain(forgotten, secret.New("fm_"), nil),
		"another signature":  w.askAgain(forgotten, own, func(r *wire.Readmission) { r.Signature[0]++ }),
		"another TLS key":    w.askAgain(forgotten, own, func(r *wire.Readmission) { r.MTLSKeyDigest = own.Digest().Hex() }),
		"joined":             w.askAgain(w.id, w.key, nil),
		"deleted":            w.askAgain(w.mine, own, nil),
	} {
		if rec.Code != http.StatusOK || rec.Body.String() != want {
			t.Errorf("%s: got %d %s, want %s", name, rec.Code, rec.Body, want)
		}
	}

	var list wire.Readmissions
	must(t, json.Unmarshal(w.do("GET", wire.PathReadmissions, w.creds["owner"], "").Body.Bytes(), &list))
	if len(list.Requests) != 6 || list.QueueCrowded {
		t.Errorf("got %+v, want 6 requests, because only an identical one may replace another", list)
	}

	for range enroll.MaxPending {
		unknown := secret.New("").Digest()
		must(t, w.store.AddEnrollmentRequest(t.Context(), unknown, enroll.Request{InstallationDigest: unknown, PollSecretDigest: unknown, Readmission: &list.Requests[0],
			RequestedAt: w.clock.Now(), ExpiresAt: w.clock.Now().Add(time.Hour)}))
	}

	must(t, json.Unmarshal(w.do("GET", wire.PathReadmissions, w.creds["owner"], "").Body.Bytes(), &list))
	if !list.QueueCrowded {
		t.Error("the plane does not report its evictions")
	}
}

func TestMalformedReadmissionIsRefused(t *testing.T) { // R57
	w := newWorld(t, machine.Policy{ConfiguredInterval: 30 * time.Second})
	for name, change := range map[string]func(*wire.Readmission){
		"no credential":   func(r *wire.Readmission) { r.CredentialDigest = "" },
		"bad ID":          func(r *wire.Readmission) { r.MachineID = "kiosk" },
		"no generation":   func(r *wire.Readmission) { r.CredentialGeneration = 0 },
		"no installation": func(r *wire.Readmission) { r.InstallationDigest = "" },
		"bad key":         func(r *wire.Readmission) { r.MTLSKeyDigest = "x" },
		"long signature":  func(r *wire.Readmission) { r.Signature = append(r.Signature, 0) },
		"no expiry":       func(r *wire.Readmission) { r.ExpiresAt = wire.Time{} },
	} {
		if rec := w.askAgain(wire.NewMachineID(), secret.New("fm_"), change); rec.Code != http.StatusBadRequest {
			t.Errorf("%s: got %d %s, want status 400", name, rec.Code, rec.Body)
		}
	}
}

func TestReadmittedMachineKeepsMutualTLSIfPlaneHasIt(t *testing.T) { // R27, R57
	w := newWorld(t, machine.Policy{ConfiguredInterval: 30 * time.Second})
	for listener, want := range map[string]int{"https://plane.example:9443": http.StatusUnauthorized, "": http.StatusOK} {
		w.api.MTLSURL = listener
		credential := secret.New("fm_")
		again := &wire.FormerIdentity{MachineID: wire.NewMachineID(), CredentialGeneration: 3, MTLSKeyDigest: secret.New("").Digest().Hex()}
		body, err := json.Marshal(wire.AdmitRequest{InstallationDigest: secret.New("").Digest().Hex(), CredentialDigest: credential.Digest().Hex(), AgainAs: again})
		must(t, err)

		for _, status := range []int{http.StatusOK, http.StatusConflict} {
			if rec := w.do("POST", wire.PathMachines, w.creds["owner"], string(body)); rec.Code != status {
				t.Fatalf("got %d %s, want status %d", rec.Code, rec.Body, status)
			}
		}
		if rec := w.checkIn(again.MachineID, credential, "instance=a; seq=1", `{"lifecycle":{"state":"running"}}`); rec.Code != want {
			t.Errorf("with the listener %q, the bearer token gets %d, want %d", listener, rec.Code, want)
		}
	}
}

func TestReadmittedMachineIsNotReportedAsNew(t *testing.T) { // R57
	w := newWorld(t, machine.Policy{ConfiguredInterval: 30 * time.Second})
	again := &wire.FormerIdentity{MachineID: wire.NewMachineID(), CredentialGeneration: 1}
	body, err := json.Marshal(wire.AdmitRequest{InstallationDigest: secret.New("").Digest().Hex(), CredentialDigest: secret.New("").Digest().Hex(), AgainAs: again})
	must(t, err)
	w.do("POST", wire.PathMachines, w.creds["owner"], string(body))

	var report wire.ReleaseReport
	must(t, json.Unmarshal(w.do("GET", wire.PathReleases, w.creds["owner"], "").Body.Bytes(), &report))
	i := slices.IndexFunc(report.Machines, func(m wire.ReleaseMachine) bool { return m.ID == again.MachineID })
	if i < 0 {
		t.Fatalf("the report lacks the machine: %+v", report)
	}
	if at := report.Machines[i].AdmittedAt; !at.Equal(time.Unix(0, 0)) {
		t.Errorf("got the admission time %v, want the Unix epoch, which is older than every release", at)
	}
}
