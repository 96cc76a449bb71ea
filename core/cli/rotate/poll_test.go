package rotate

import (
	"context"
	"encoding/json"
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"testing"

	"fleet.example/fleet/core/cli/clitest"
	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/protocol/wire"
)

func TestWaitIgnoresListThatPredatesRequest(t *testing.T) {
	stale := clitest.Machines()[0]
	stale.Requests.Rotate = nil
	asked := stale
	asked.Requests.Rotate = clitest.At("2026-01-02T03:04:05Z")

	plane := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set(wire.HeaderLevel, wire.CurrentLevel.String())
		json.NewEncoder(w).Encode(asked)
	}))
	defer plane.Close()

	roots := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: plane.Certificate().Raw})
	client, err := planeclient.New(planeclient.Options{URL: plane.URL, RootsPEM: string(roots)})
	if err != nil {
		t.Fatal(err)
	}

	r := &credentialRotation{client: client, fetchMachine: func(context.Context, string) (wire.Machine, error) { return stale, nil }}
	if m, err := r.fetchFreshRecord(t.Context(), asked); err != nil || !isRotationPending(m, asked.Requests.Rotate) {
		t.Fatalf("the request looks answered: %+v, %v", m.Requests, err)
	}
}
