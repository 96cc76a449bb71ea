package api

import (
	"fleet.example/fleet/core/protocol/wire"
)

// listEvents handles POST /v1/events.
func (a *API) listEvents(c *call, req wire.EventsRequest) error {
	if len(req.Machines) > wire.MaxPage {
		return badRequestf("too many machines (limit %d)", wire.MaxPage)
	}
	for _, id := range req.Machines {
		if !wire.IsMachineID(id) {
			return badRequestf("%.64q is not a machine ID", id)
		}
	}
	return c.respondOrFail(a.Store.Events(c.ctx(), req.Machines, req.Since.Time, a.Now()))
}
