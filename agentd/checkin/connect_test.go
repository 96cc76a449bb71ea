package checkin

import (
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

func TestFurtherConnectionPresentsAcceptedCredential(t *testing.T) { // R27
	withMTLS(t, func(r *row, l *Loop, _ func() *Loop) {
		for _, kind := range []string{wire.KindBearer, wire.KindMTLS, wire.KindBearer} {
			r.ask(kind)
			time.Sleep(2 * time.Minute)
			c, cred, err := l.NewDedicatedClient()
			if err != nil {
				t.Fatal(err)
			}

			if _, err := c.CheckIn(t.Context(), cred, wire.CheckInHeader{}, nil); err != nil {
				t.Errorf("%s: CheckIn failed: %v", kind, err)
			}

			c.Close()
			if c, cred, err = l.SharedClient(); err != nil {
				t.Fatal(err)
			}

			if _, err := c.CheckIn(t.Context(), cred, wire.CheckInHeader{}, nil); err != nil {
				t.Errorf("%s, on the connection of the checks: %v", kind, err)
			}
		}
	})
}
