package agent

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"fleet.example/fleet/core/client/proxy"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

func TestProxyThatForbidsDepotIsAWarning(t *testing.T) {
	const depotURL = "https://depot.invalid:8444"
	through := func(status int) error {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) }))
		defer server.Close()
		writer := depot.NewWriter(&wire.DepotGrant{URL: depotURL}, depot.Route{Proxy: proxy.Setting{URL: secret.Of(server.URL)}})
		defer writer.Close()
		return writer.Put(t.Context(), depot.Object{Slot: depot.RandomSlot(), Stream: depot.Output}, []byte("x"))
	}
	var block depotBlock
	for i, step := range []struct {
		err            error
		changed, warns bool
	}{
		{through(http.StatusServiceUnavailable), false, false},
		{through(http.StatusForbidden), true, true},
		{through(http.StatusForbidden), false, true},
		{depot.ErrUnreachable, false, true},
		{nil, true, false},
	} {
		changed := block.note(step.err, depotURL)
		b := block.warning.Load()
		if changed != step.changed || (b != nil) != step.warns {
			t.Fatalf("step %d: after %v, changed is %t, with %+v", i, step.err, changed, b)
		}
		if b != nil && (!strings.Contains(b.Detail, "8444") || strings.Contains(b.Detail+b.Remedy, "depot.invalid")) {
			t.Errorf("want only the depot's port, got %+v", b)
		}
	}
}
