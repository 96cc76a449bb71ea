package api

import "fleet.example/fleet/core/protocol/wire"

// callerClass is a group of callers with its own limit on concurrent requests. The limits are independent, so a wave
// of reconnecting machines cannot lock out people, and a flood of logins cannot lock out machines (R19).
type callerClass int

const (
	machineClass callerClass = iota
	publicClass              // logins, and other requests without a credential
	personClass
	numCallerClasses
)

func (a *API) classOf(rt *Route, c *call) callerClass {
	switch rt.Caller {
	case Machine:
		return machineClass
	// These routes need no gate token. However, a caller with neither a valid gate token nor a client certificate
	// goes to publicClass, so that such callers cannot fill machineClass.
	case UngatedMachine:
		if a.Gate != nil && verifiedClientCert(c.r.TLS) == nil {
			if _, ok := a.Gate.Verify(c.r.Header.Get(wire.HeaderGate)); !ok {
				return publicClass
			}
		}
		return machineClass
	case Public, Enrolling:
		return publicClass
	}

	return personClass
}

// classConcurrencyLimit returns the limit on concurrent requests for a class. Machines get half of MaxConcurrentPerClass,
// so that they cannot fill the store's write queue.
func (a *API) classConcurrencyLimit(class callerClass) int64 {
	if class == machineClass {
		return int64(a.MaxConcurrentPerClass+1) / 2
	}
	return int64(a.MaxConcurrentPerClass)
}

// mayHaveLostCheckIn reports whether a request that failed with status 503 may have made a machine miss a check-in. This
// includes certificate requests, because some machines need a new certificate before they can check in. It
// excludes failures that a client can cause by disconnecting or sending slowly.
func mayHaveLostCheckIn(rt *Route, c *call, err error) bool {
	isCheckIn := rt.Path == wire.PathCheckIn || rt.Path == wire.PathCertificate
	mayBeFromMachine := c.isMachineClass || err == errReplicaCutOff
	return isCheckIn && mayBeFromMachine && c.ctx().Err() == nil
}

// RecordShedConnection records that the plane has closed a machine's connection because of overload.
func (a *API) RecordShedConnection() {
	a.metrics.requestsShed.Inc()
	a.OnCheckInShed()
}
