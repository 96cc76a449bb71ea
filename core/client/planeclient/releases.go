package planeclient

import (
	"context"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/tooold"
	"fleet.example/fleet/core/protocol/wire"
)

// maxReleaseReport has room for 20,000 machines that each wait for ten releases, in bytes.
const maxReleaseReport = 128 << 20

// Releases returns what the plane knows of releases. Options.Judge has seen each of its orders.
func (c *Client) Releases(ctx context.Context) (wire.ReleaseReport, error) {
	var report wire.ReleaseReport
	err := c.doUpTo(ctx, maxReleaseReport, "GET", wire.PathReleases, nil, &report)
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
