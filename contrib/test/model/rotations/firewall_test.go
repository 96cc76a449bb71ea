//go:build integration

package rotations

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/core/protocol/wire"
)

func TestBlockedMutualTLSPortHasWayBack(t *testing.T) { // R27
	programs.IgnoreInstalled()
	blockPort := func(_ *http.Request, isMutual bool) bool { return isMutual }
	for name, meanwhile := range map[string]func(*world, *machine){
		"at once": func(*world, *machine) {},
		"after a reboot": func(w *world, m *machine) {
			m.host.shutDown()
			w.boot(m.host)
		},
		"with a retired gate token": func(w *world, m *machine) {
			w.must("rotate gate --leave %s --quiet --timeout 90s", m.id)
		},
		"if the first attempt to stage the token is lost": func(w *world, _ *machine) {
			const renewalBytes = 550 // a request with a switch is longer
			lost := false
			w.network.setFirewall(func(r *http.Request, isMutual bool) bool {
				if r.URL.Path == wire.PathCertificate && r.ContentLength > renewalBytes && !lost {
					lost = true
					return true
				}
				return isMutual
			})
			w.t.Cleanup(func() {
				if !lost {
					w.t.Error("no request was lost")
				}
			})
		},
		"if check-ins with the new token are lost": func(w *world, m *machine) {
			lost := 0
			w.network.setFirewall(func(r *http.Request, isMutual bool) bool {
				if r.URL.Path == wire.PathCheckIn && strings.Contains(r.Header.Get("Authorization"), m.id) && !isMutual {
					lost++
					return lost <= 2
				}
				return isMutual
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, 1, func(w *world) {
				w.setUp()
				m := w.machines[0]
				w.must("rotate %s --kind mtls --wait --timeout 1m", m.name)
				wait(2 * interval)
				old, _ := m.host.loop.Credentials.CredentialToPresent()
				w.network.setFirewall(blockPort)
				wait(2 * time.Minute)
				if o := w.overview(); !o.names(wire.ConcernMTLS, m) || o.names(wire.ConcernSilent, m) {
					w.run("overview")
					w.failf("want the overview to blame only the mutual TLS port")
				}

				if w.row(m).Credential.Kind != wire.KindMTLS {
					w.failf("the machine left mutual TLS without a request")
				}

				meanwhile(w, m)
				w.must("rotate %s --kind bearer", m.name)
				wait(20 * time.Minute)

				row := w.row(m)
				if !m.host.checksIn() || row.Credential.Kind != wire.KindBearer || row.Requests.Rotate != nil || row.Credential.Generation <= old.Generation {
					w.failf("want the machine back with a new token, got %+v and %+v", row.Credential, m.host.loop.LastResult())
				}
				if w.overview().has(wire.ConcernMTLS) {
					w.failf("the overview still blames the port")
				}
			})
		})
	}
}
