package agent

import (
	"sync"

	"fleet.example/fleet/agentd/depotwatch"
	"fleet.example/fleet/agentd/session"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/wire"
)

// depotUseTracker tells the watcher about downloads and relays that cannot reach the depot. They run in other processes, so only
// their sessions show it.
type depotUseTracker struct {
	watcher *depotwatch.Watcher

	mu            sync.Mutex
	usesBySession map[string]depotUse // by session ID
}

type depotUse struct {
	depot   depot.Location
	isRelay bool
}

func newDepotUseTracker(watcher *depotwatch.Watcher) *depotUseTracker {
	return &depotUseTracker{watcher: watcher, usesBySession: map[string]depotUse{}}
}

func (d *depotUseTracker) recordOrderStart(id string, o *wire.Order) {
	var use depotUse
	switch {
	case o.Relay != nil:
		use = depotUse{depot: depot.Location{URL: o.Relay.Place.DepotURL, Pin: o.Relay.Place.DepotPin}, isRelay: true}
	case o.Depot != nil:
		use = depotUse{depot: depot.Location{URL: o.Depot.URL, Pin: o.Depot.Pin}}
	default:
		return
	}

	d.watcher.SetDepotAndReprobe(use.depot)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.usesBySession[id] = use
}

func (d *depotUseTracker) reportIfUnreachable(id string, outcome session.Outcome) {
	d.mu.Lock()
	use, found := d.usesBySession[id]
	if outcome.State != wire.SessionRunning {
		delete(d.usesBySession, id)
	}
	d.mu.Unlock()
	if found && use.failedToReachDepot(outcome) {
		d.watcher.RecordResult(use.depot, depot.ErrUnreachable)
	}
}

func (u depotUse) failedToReachDepot(outcome session.Outcome) bool {
	if u.isRelay {
		return outcome.ExitCode == wire.ExitRelayNoDepot || outcome.ExitCode == wire.ExitRelayPin
	}
	return outcome.DownloadProgress.StuckReason != "" && outcome.DownloadProgress.StuckReason != wire.StuckFailing
}
