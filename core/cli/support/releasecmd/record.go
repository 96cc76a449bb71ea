package releasecmd

import (
	"context"
	"time"

	"fleet.example/fleet/core/cli/support/batchcmd"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/workstation/release"
)

// These limit how long a slow depot can delay the removal of a machine or a key. Writing gets longer, because the user
// may have to touch a security key.
const (
	readTimeout  = 10 * time.Second
	writeTimeout = 30 * time.Second
)

// RecordVersionVerdicts calls release.Snapshot.RecordVerdicts if the team has releases. A failure is only a warning,
// because it must not prevent the removal of a stolen machine or key.
func RecordVersionVerdicts(ctx context.Context, c *factory.Call, signKey string, leaving ...string) {
	p, err := c.Factory.Plane()
	if err != nil || !p.Team().Mode().HasChain() || p.Login().HasLimitedKey() {
		return
	}

	err = WithTeamChangeRetry(c, reach.OverLinks(), signKey, func(client *batchcmd.Client) error {
		reading, cancel := context.WithTimeout(ctx, readTimeout)
		defer cancel()
		snapshot, err := release.OpenIfAny(reading, client.Batches)
		if snapshot == nil {
			return err
		}
		writing, cancel := context.WithTimeout(ctx, writeTimeout)
		defer cancel()
		return snapshot.RecordVerdicts(writing, leaving...)
	})
	if err != nil {
		c.Notef("fleet: warning: cannot record which versions are good, so fleet may ask you to decide later: %s", fault.Of(err).Msg)
	}
}
