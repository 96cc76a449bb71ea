package rotate

import (
	"context"
	"encoding/json"
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"fleet.example/fleet/core/cli/clitest"
	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
)

// clientOfPlaneWith returns the client of a plane that answers every request with this machine.
func clientOfPlaneWith(t *testing.T, m wire.Machine) *planeclient.Client {
	plane := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set(wire.HeaderLevel, wire.CurrentLevel.String())
		json.NewEncoder(w).Encode(m)
	}))
	t.Cleanup(plane.Close)

	roots := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: plane.Certificate().Raw})
	client, err := planeclient.New(planeclient.Options{URL: plane.URL, RootsPEM: string(roots)})
	if err != nil {
		t.Fatal(err)
	}
	return client
}

func TestWaitIgnoresListThatPredatesRequest(t *testing.T) {
	stale := clitest.Machines()[0]
	stale.Requests.Rotate = nil
	asked := stale
	asked.Requests.Rotate = clitest.At("2026-01-02T03:04:05Z")

	r := &credentialRotation{client: clientOfPlaneWith(t, asked), fetchMachine: func(context.Context, string) (wire.Machine, error) { return stale, nil }}
	if m, err := r.fetchFreshRecord(t.Context(), asked); err != nil || !isRotationPending(m, asked.Requests.Rotate) {
		t.Fatalf("the request looks answered: %+v, %v", m.Requests, err)
	}
}

func TestInterruptedWaitReportsOpenRequest(t *testing.T) {
	asked := clitest.Machines()[0]
	asked.Requests.Rotate = clitest.At("2026-01-02T03:04:05Z")
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()

	r := &credentialRotation{opts: rotateOptions{wait: true}, client: clientOfPlaneWith(t, asked), requestSlots: make(chan struct{}, 1)}
	r.fetchMachine = func(context.Context, string) (wire.Machine, error) {
		interrupt()
		return wire.Machine{}, ctx.Err()
	}

	one := new(fanout.MachineCall)
	one.ID = asked.ID
	outcome, err := r.rotateOne(ctx, one)
	if outcome.JSONStatus != wire.StatusRequested {
		t.Errorf("got the status %q, want %q", outcome.JSONStatus, wire.StatusRequested)
	}
	if f := fault.Of(err); f == nil || f.ExitStatus != fault.Interrupted || !strings.Contains(f.Msg, "still open") {
		t.Errorf("got %v, want an interrupt that mentions the open request", err)
	}
}
