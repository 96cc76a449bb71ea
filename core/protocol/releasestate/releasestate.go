// Package releasestate says where a machine stands in a release. fleet release ls and the plane's page share it, so that they
// count alike. It must not know how a version is proved, or which machines a release selects.
package releasestate

import (
	"cmp"

	"fleet.example/fleet/core/protocol/wire"
)

// States of a machine.
const (
	Current   = "current"
	Behind    = "behind"
	Ahead     = "ahead"     // it has a later version than any that selects it
	Failed    = "failed"    // its order has failed, or it has a version that is not good
	Unhealthy = "unhealthy" // it is current, and the version's --verify fails or has stopped
	Frozen    = "frozen"    // a label keeps it at its version
)

// Release has the versions that select one machine.
type Release struct {
	Latest        wire.ReleaseMark
	LastGood      *wire.ReleaseMark // the last good version, or nil
	LatestOnTrial bool              // Latest is not good yet, and has not failed
}

// MachineStatus is the release status of one machine.
type MachineStatus struct {
	State              string
	OpenOrFailedOrder  *wire.OrderRecord // the one that is on its way or has failed, or nil
	NeedsLastGood      bool              // it needs the last good version
	NeedsNewTrialOrder bool              // its order for the version that is being tried has expired or is outdated
}

// MachineStatus judges a machine by the version that it has, and by its wire.ReleaseMachine.Orders.
func (r Release) MachineStatus(has wire.MachineRelease, orders []wire.OrderRecord) MachineStatus {
	target := *cmp.Or(r.LastGood, &r.Latest)
	forTarget, forLatest := OrderForVersion(orders, target), OrderForVersion(orders, r.Latest)
	m := MachineStatus{State: Behind}
	awaitsTrial := r.LatestOnTrial && has.Number < r.Latest.Number
	if awaitsTrial {
		m.NeedsNewTrialOrder = HasOrderExpired(forLatest) || WasCancelledAsOutdated(forLatest)
	}

	switch {
	case has.Number == r.Latest.Number && r.LatestOnTrial:
		m.State = Current
	case has.Number > r.Latest.Number:
		m.State = Ahead
	case forLatest != nil && forLatest.Code == wire.OrderReleaseOlder: // it has left the release with a later version
		m.State = Ahead
		m.OpenOrFailedOrder = forLatest
	case IsOrderOpen(forLatest):
		m.OpenOrFailedOrder = forLatest
	case has.Number > target.Number, has.Number == target.Number && r.LastGood == nil: // its version is not good
		m.State = Failed
	case has.Number == target.Number && leftPartialChange(forLatest):
		m.State = Failed
		m.OpenOrFailedOrder = forLatest
	case has.Number == target.Number:
		m.State = Current
	case IsOrderOpen(forTarget):
		m.OpenOrFailedOrder = forTarget
	case NeedsManualRetry(forTarget):
		m.State = Failed
		m.OpenOrFailedOrder = forTarget
		m.NeedsLastGood = r.LastGood != nil
	default:
		m.NeedsLastGood = r.LastGood != nil
	}

	if m.State == Current && (has.Unhealthy || has.HealthCheckStopped) {
		m.State = Unhealthy
	}

	return m
}

// StateWhileFrozen returns the state of a machine that a label keeps at its version. Failures and orders still show.
func (m MachineStatus) StateWhileFrozen(has wire.MachineRelease) string {
	switch {
	case m.State == Failed, IsOrderOpen(m.OpenOrFailedOrder):
		return m.State
	case has.Unhealthy, has.HealthCheckStopped:
		return Unhealthy
	}
	return Frozen
}

// OrderForVersion returns the order for a version, or nil.
func OrderForVersion(orders []wire.OrderRecord, version wire.ReleaseMark) *wire.OrderRecord {
	for i, o := range orders {
		if o.Release != nil && o.Release.Name == version.Name && o.Release.Number == version.Number {
			return &orders[i]
		}
	}
	return nil
}

// IsOrderOpen reports whether the order has not ended. o may be nil.
func IsOrderOpen(o *wire.OrderRecord) bool { return o != nil && !wire.IsEndedOrderState(o.State) }

// NeedsManualRetry reports whether only a person should decide to repeat an order. One that the plane has cancelled after other
// failures counts too, or each sync would try the version on one more machine. o may be nil.
func NeedsManualRetry(o *wire.OrderRecord) bool {
	if o == nil {
		return false
	}
	failedByItself := o.Failed() && !HasOrderExpired(o)
	return failedByItself || o.Code == wire.OrderBatchFailed || o.OutcomeLostInRestore()
}

// HasOrderExpired reports whether the plane or the machine has found the order or its entry too old. o may be nil.
func HasOrderExpired(o *wire.OrderRecord) bool {
	if o == nil {
		return false
	}
	refusedAsOld := o.State == wire.OrderRefused && (o.Code == wire.OrderExpiredCode || o.Code == wire.OrderEntryOlder)
	return o.State == wire.OrderExpired || refusedAsOld
}

// WasCancelledAsOutdated reports whether fleet has cancelled the order because it no longer applied. o may be nil.
func WasCancelledAsOutdated(o *wire.OrderRecord) bool {
	return o != nil && o.Code == wire.OrderOutdated
}

// leftPartialChange reports whether a failed order has begun, and has not been undone.
func leftPartialChange(o *wire.OrderRecord) bool {
	return o != nil && o.Failed() && o.StartedAt != nil && o.Code != wire.OrderUndone
}

// FailsHealthCheck reports whether the check of a machine's version runs and fails.
func FailsHealthCheck(has wire.MachineRelease) bool { return has.Unhealthy && !has.HealthCheckStopped }
