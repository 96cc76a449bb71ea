package fanout

import (
	"encoding/json"
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/lookup"
)

func TestManyNamesNeedOneRequest(t *testing.T) {
	var requests atomic.Int64
	plane := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		var req wire.ResolveRequest
		json.NewDecoder(r.Body).Decode(&req)
		doc := wire.Resolved{Schema: wire.SchemaResolved}
		for _, word := range req.Words {
			doc.Found = append(doc.Found, wire.ResolvedWord{Word: word, Machine: wire.Machine{ID: wire.NewMachineID(), Name: word}})
		}
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set(wire.HeaderLevel, wire.CurrentLevel.String())
		json.NewEncoder(w).Encode(doc)
	}))
	defer plane.Close()

	client, err := planeclient.New(planeclient.Options{
		URL:      plane.URL,
		RootsPEM: string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: plane.Certificate().Raw})),
	})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()

	words := []string{"web", "db", "mail"}
	ctx := lookup.WithBatchedLookups(t.Context(), words)
	for _, word := range words {
		if m, err := lookup.FindAtPlane(ctx, client, word, true); err != nil || m.Name != word || requests.Load() != 1 {
			t.Errorf("%s: got %q after %d requests: %v", word, m.Name, requests.Load(), err)
		}
	}
}
