package install

import (
	"encoding/json"
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"fleet.example/fleet/core/cli/clitest"
	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/protocol/wire"
)

func TestShutdownIsNotTakenForUninstall(t *testing.T) {
	for reason, want := range map[string]bool{wire.ReasonUninstall: true, wire.ReasonSignal: false, wire.ReasonPerson: false} {
		m := clitest.Machines()[0]
		m.Lifecycle.State, m.Lifecycle.Reason = wire.LifecycleStopped, &reason
		plane := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			json.NewEncoder(w).Encode(m)
		}))
		defer plane.Close()
		roots := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: plane.Certificate().Raw})
		client, err := planeclient.New(planeclient.Options{URL: plane.URL, RootsPEM: string(roots)})
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		if got := awaitUninstall(t.Context(), client, m.ID, time.Now().Add(time.Minute)); got != want {
			t.Errorf("stopped (%s): uninstalled is %t", reason, got)
		}
	}
}
