package planeclient

import (
	"net/http"

	"fleet.example/fleet/core/fault/tooold"
	"fleet.example/fleet/core/protocol/wire"
)

// requireSupportedPlane returns an error if a response comes from a plane that is too old. It lets a change that the plane has
// already made succeed. It judges only an answer, or the refusal of an unknown request, because a gateway also states no level.
func (c *Client) requireSupportedPlane(resp *http.Response, method, path string) error {
	isAnswer := resp.StatusCode == http.StatusOK && method == http.MethodGet && path != wire.PathVersion
	isUnknown := resp.StatusCode == http.StatusBadRequest || resp.StatusCode == http.StatusNotFound
	isFromPlane := (isAnswer || isUnknown) && isJSON(resp)
	if isFromPlane && wire.ParseLevel(resp.Header.Get(wire.HeaderLevel)).IsTooOld() {
		return tooold.UnsupportedPlane(c.url)
	}
	return nil
}
