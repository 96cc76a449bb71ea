//go:build integration

package e2e

import (
	"encoding/json"
	"net/http"
	"testing"

	"fleet.example/fleet/contrib/test/fakeplane"
	"fleet.example/fleet/core/protocol/wire"
)

func TestStartDuringLastCheckInIsNotLost(t *testing.T) { // R29
	t.Parallel()
	m, p, _ := installed(t)
	m.start()
	p.Await(t, "the first rotation", isRotated)

	p.Lock()
	p.Answer = func(_ http.ResponseWriter, r *http.Request) bool {
		var body wire.CheckBody
		if json.NewDecoder(r.Body).Decode(&body); body.Lifecycle.State == wire.ReportedStopping {
			m.agentd("", "start")
		}
		return false
	}
	p.Unlock()

	m.fleet("", "stop", "box")
	stop := p.Await(t, "the last check", func(s fakeplane.Seen) bool { return s.Body.Lifecycle.State == wire.ReportedStopping })
	p.Await(t, "a check after the start", func(s fakeplane.Seen) bool { return isCheckIn(s) && s.At.After(stop.At) })
}
