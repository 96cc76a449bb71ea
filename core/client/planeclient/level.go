package planeclient

import (
	"context"
	"net/http"
	"sync/atomic"

	"fleet.example/fleet/core/fault/tooold"
	"fleet.example/fleet/core/protocol/wire"
)

// levelGate remembers that a plane which sends no wire.HeaderLevel is new enough. Copies of a Client share it.
type levelGate struct{ passed atomic.Bool }

// requireSupportedPlane returns an error if a response comes from a plane that is older than the previous release. It lets a change
// that the plane has already made succeed.
func (c *Client) requireSupportedPlane(ctx context.Context, resp *http.Response, method, path string) error {
	hasChanged := method != http.MethodGet && resp.StatusCode == http.StatusOK
	if c.levelGate == nil || c.levelGate.passed.Load() || resp.Header.Get(wire.HeaderLevel) != "" || !isJSON(resp) || hasChanged || path == wire.PathVersion {
		return nil
	}

	version, err := c.Version(ctx)
	if err == nil && wire.IsServerTooOld(version.Level, version.Version) {
		return tooold.Server("the plane "+c.url, version.Version)
	}

	c.levelGate.passed.Store(ctx.Err() == nil)
	return nil
}
