package api

import "fleet.example/fleet/core/wire"

// lane is a group of callers with its own limit of running requests. A full lane delays no other lane, so
// returning machines lock out no person, and a herd of logins locks out no machine (R19).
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
	case Sleeper: // these routes need no gate token, but strangers must not fill the lane of machines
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

// width returns how many requests of a lane can run at once. Machines get half of MaxConcurrent, so that they
// cannot fill the store's queue of writes.
func (a *API) width(l lane) int64 {
	if l == machineLane {
		return int64(a.MaxConcurrent+1) / 2
	}
	return int64(a.MaxConcurrent)
}

// lostCheck reports whether a 503 may have cost a machine its check. That includes a request for a certificate,
// without which some machines cannot check. It excludes the failures that a caller can cause on an idle plane,
// by hanging up or with a slow body.
func lostCheck(rt *Route, c *call, err error) bool {
	return (rt.Path == wire.PathCheck || rt.Path == wire.PathCertificate) && (c.machine || err == errCutOff) && c.ctx().Err() == nil
}

// ShedConnection records that the plane has closed a machine's connection because of overload.
func (a *API) ShedConnection() {
	a.metrics.shed.Inc()
	a.Refused()
}
