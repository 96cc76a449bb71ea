package server

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/wire"
)

func TestOnlyDepotWithoutLevelIsTooOld(t *testing.T) {
	server := newFixture(t).server
	bucket := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/xml")
		w.WriteHeader(http.StatusNotFound)
	})
	withoutRoutes := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.URL.Path = "/v1/unknown"
		server.routes().ServeHTTP(w, r)
	})

	for _, test := range []struct {
		name     string
		handler  http.Handler
		isTooOld bool
	}{
		{"this release", server.routes(), false},
		{"an unknown route of this release", withoutRoutes, false},
		{"a bucket with the prefix v1", bucket, false},
		{"an older release", http.NewServeMux(), true},
	} {
		t.Run(test.name, func(t *testing.T) {
			listener := httptest.NewTLSServer(test.handler)
			defer listener.Close()
			client := depot.BuiltIn{Client: depot.NewClient(listener.URL, depot.PinOf(listener.Certificate()), depot.Route{})}
			defer client.Close()

			_, usageErr := client.Usage(t.Context(), "")
			_, stateErr := client.TeamState(t.Context(), "none")
			_, missingErr := client.Shelf("team").Get(t.Context(), "missing")
			for _, err := range []error{usageErr, stateErr, missingErr} {
				if errors.Is(err, depot.ErrTooOld) != test.isTooOld {
					t.Errorf("got %v; want too old: %v", err, test.isTooOld)
				}
			}
		})
	}

	response := httptest.NewRecorder()
	server.routes().ServeHTTP(response, httptest.NewRequest(http.MethodGet, depot.PathUsage, nil))
	if got := response.Header().Get(wire.HeaderLevel); got != wire.CurrentLevel.String() {
		t.Errorf("the depot states the level %q", got)
	}
}
