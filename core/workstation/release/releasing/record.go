package releasing

import (
	"context"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/workstation/batch/ordering"
	"fleet.example/fleet/core/workstation/factory"
	"fleet.example/fleet/core/workstation/reach"
	"fleet.example/fleet/core/workstation/release"
)

// readWithin limits how long an unreachable depot delays the removal of a machine or a key.
const readWithin = 10 * time.Second

// RecordVerdicts calls release.Book.RecordVerdicts if the team has releases. A failure is only a warning, because it must not
// prevent the removal of a stolen machine or key.
func RecordVerdicts(ctx context.Context, c *command.Call, signKey string, leaving ...string) {
	p, err := factory.Of(c).Plane()
	if err != nil || !p.Team().Mode().HasChain() || p.Login().HasLimitedKey() {
		return
	}
	err = WithClient(c, reach.OverLinks(), signKey, func(client *ordering.Client) error {
		reading, cancel := context.WithTimeout(ctx, readWithin)
		defer cancel()
		book, err := release.OpenIfAny(reading, client.Batches)
		if book == nil {
			return err
		}
		return book.RecordVerdicts(ctx, leaving...)
	})
	if err != nil {
		c.Notef("fleet: warning: cannot record which versions are good, so fleet may later ask for a decision: %s", fault.Of(err).Msg)
	}
}
