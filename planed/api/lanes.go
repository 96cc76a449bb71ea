package api

// lane is a group of callers with its own limit of running requests. A full lane delays no other lane, so
// returning machines lock out no person, and a herd of logins locks out no machine (R19).
type lane int

const (
	machineLane lane = iota
	publicLane       // logins, and other requests without a credential
	personLane
	lanes
)

func (w Who) lane() lane {
	switch w {
	case Machine, Sleeper:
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

// ShedConnection records that the plane has closed a machine's connection because of overload.
func (a *API) ShedConnection() {
	a.metrics.shed.Inc()
	a.Refused()
}
