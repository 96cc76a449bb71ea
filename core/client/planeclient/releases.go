package planeclient

import (
	"context"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/tooold"
	"fleet.example/fleet/core/protocol/wire"
)

// Releases returns what the plane knows of releases. Options.Judge has seen each of its orders.
func (c *Client) Releases(ctx context.Context) (wire.ReleaseReport, error) {
	report, err := ask[wire.ReleaseReport](ctx, c, "GET", wire.PathReleases, nil)
	if err != nil && fault.Of(err).Code == wire.CodeNotFound {
		err = tooold.Plane("for releases")
	}
	if err != nil {
		return wire.ReleaseReport{}, err
	}
	for _, m := range report.Machines {
		for i := range m.Orders {
			if err := c.judged(&m.Orders[i]); err != nil {
				return wire.ReleaseReport{}, err
			}
		}
	}
	return report, nil
}
