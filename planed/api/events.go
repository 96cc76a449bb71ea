package api

import (
	"fleet.example/fleet/core/protocol/wire"
)

// events handles POST /v1/events.
func (a *API) events(c *call, req wire.EventsRequest) error {
	if len(req.Machines) > wire.MaxPage {
		return bad("too many machines (limit %d)", wire.MaxPage)
	}
	for _, id := range req.Machines {
		if !wire.IsMachineID(id) {
			return bad("%.64q is not a machine ID", id)
		}
	}
	return c.answerOr(a.Store.Events(c.ctx(), req.Machines, req.Since.Time, a.Now()))
}
