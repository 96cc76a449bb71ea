package api

import (
	"fleet.example/fleet/core/protocol/wire"
)

// listMachineEvents handles POST /v1/events.
func (a *API) listMachineEvents(c *call, req wire.EventsRequest) error {
	if len(req.MachineIDs) > wire.MaxPageSize {
		return badRequestf("too many machines (limit %d)", wire.MaxPageSize)
	}
	for _, id := range req.MachineIDs {
		if !wire.IsMachineID(id) {
			return badRequestf("%.64q is not a machine ID", id)
		}
	}
	return c.respondOrFail(a.Store.Events(c.ctx(), req.MachineIDs, req.Since.Time, a.Now()))
}

// listDeletedMachines handles GET /v1/events/deleted.
func (a *API) listDeletedMachines(c *call) error {
	return c.respondOrFail(a.Store.DeletedMachines(c.ctx(), c.r.URL.Query().Get("after")))
}
