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
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/protocol/wire"
)

func TestShutdownIsNotTakenForUninstall(t *testing.T) {
	for _, c := range []struct {
		reason                 string // "" if the agent still runs
		left                   time.Duration
		uninstalled, explained bool
	}{
		{wire.ReasonUninstall, uninstallTimeout, true, false},
		{wire.ReasonSignal, uninstallTimeout, false, false},
		{wire.ReasonPerson, uninstallTimeout, false, false},
		{"", 0, false, true},
	} {
		m := clitest.Machines()[0]
		if c.reason != "" {
			m.Lifecycle.State, m.Lifecycle.Reason = wire.LifecycleStopped, &c.reason
		}

		plane := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			w.Header().Set(wire.HeaderLevel, wire.CurrentLevel.String())
			json.NewEncoder(w).Encode(m)
		}))
		defer plane.Close()

		roots := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: plane.Certificate().Raw})
		client, err := planeclient.New(planeclient.Options{URL: plane.URL, RootsPEM: string(roots)})
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()

		explained := false
		got := awaitUninstall(t.Context(), client, m.ID, time.Now().Add(c.left), func() { explained = true })
		if got != c.uninstalled || explained != c.explained {
			t.Errorf("got uninstalled=%t and explained=%t, want %+v", got, explained, c)
		}
	}
}

func TestOrderNeedsDecisionAboutTeamKeys(t *testing.T) {
	for _, c := range []struct {
		change    uninstall
		isRefused bool
	}{
		{uninstall{}, false},
		{uninstall{teamSyncsKeys: true}, true},
		{uninstall{teamSyncsKeys: true, teamKeys: install.KeepKeys}, false},
		{uninstall{teamKeys: install.RemoveKeys}, true},
	} {
		if _, err := c.change.AsOrder(wire.MachineAgent{}); (err != nil) != c.isRefused {
			t.Errorf("%+v: got error %v", c.change, err)
		}
	}
}
