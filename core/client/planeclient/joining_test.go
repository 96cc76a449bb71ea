package planeclient

import (
	"net/http"
	"testing"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/ca"
)

func TestJoiningExcusesOnlyClockThatIsBehind(t *testing.T) { // R7
	const years = 20 * 365 * 24 * time.Hour
	for name, c := range map[string]struct {
		planeAhead     time.Duration
		joining, works bool
	}{
		"a machine in the past":   {years, true, true},
		"a machine in the future": {-years, true, false},
		"a person in the past":    {years, false, false},
	} {
		t.Run(name, func(t *testing.T) {
			url, authority := fakePlaneAt(t, time.Now().Add(c.planeAhead), func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("Content-Type", "application/json")
				w.Write([]byte(`{"schema":"` + wire.SchemaVersion + `"}`))
			})

			if _, err := FetchPinnedRoot(t.Context(), url, ca.Pin(authority.Root)); (err == nil) != (c.planeAhead > 0) {
				t.Errorf("the pin: %v", err)
			}

			client, err := New(Options{URL: url, RootsPEM: pemOf(authority.Root), IsJoiningMachine: c.joining})
			if err != nil {
				t.Fatal(err)
			}
			defer client.Close()

			if _, err = client.Version(t.Context()); c.works && err != nil || !c.works && (err == nil || fault.Of(err).Code != "plane_untrusted") {
				t.Errorf("the request: %v", err)
			}
		})
	}
}
