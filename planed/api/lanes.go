package api

import "fleet.example/fleet/core/wire"

// lane is a group of callers with its own limit on concurrent requests. The limits are independent, so a wave
// of reconnecting machines cannot lock out people, and a flood of logins cannot lock out machines (R19).
type lane int

const (
	machineLane lane = iota
	publicLane       // logins, and other requests without a credential
	personLane
	lanes
)

func (a *API) laneOf(rt *Route, c *call) lane {
	switch rt.Who {
	case Machine:
		return machineLane
	// These routes need no gate token. However, a caller with neither a valid gate token nor a client certificate
	// goes to publicLane, so that such callers cannot fill machineLane.
	case Sleeper:
		if a.Gate != nil && verified(c.r.TLS) == nil {
			if _, ok := a.Gate.Judge(c.r.Header.Get(wire.HeaderGate)); !ok {
				return publicLane
			}
		}
		return machineLane
	case Public, Enrolling:
		return publicLane
	}
	return personLane
}

// width returns the limit on concurrent requests for l. Machines get half of MaxConcurrent, so that they
// cannot fill the store's write queue.
func (a *API) width(l lane) int64 {
	if l == machineLane {
		return int64(a.MaxConcurrent+1) / 2
	}
	return int64(a.MaxConcurrent)
}

// lostCheck reports whether a request that failed with status 503 may have made a machine miss a check. This
// includes certificate requests, because some machines need a new certificate before they can check. It
// excludes failures that a client can cause by disconnecting or sending slowly.
func lostCheck(rt *Route, c *call, err error) bool {
	return (rt.Path == wire.PathCheck || rt.Path == wire.PathCertificate) && (c.machine || err == errCutOff) && c.ctx().Err() == nil
}

// ShedConnection records that the plane has closed a machine's connection because of overload.
func (a *API) ShedConnection() {
	a.metrics.shed.Inc()
	a.Refused()
}
