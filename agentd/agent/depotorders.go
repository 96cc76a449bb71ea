package agent

import (
	"sync"

	"fleet.example/fleet/agentd/depotwatch"
	"fleet.example/fleet/agentd/session"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/wire"
)

// depotOrders tells the watcher about downloads and relays that cannot reach the depot. They run in other processes, so only
// their sessions show it.
type depotOrders struct {
	watcher *depotwatch.Watcher

	mu      sync.Mutex
	running map[string]depotUse // by session ID
}

type depotUse struct {
	depot   depot.Location
	isRelay bool
}

func newDepotOrders(watcher *depotwatch.Watcher) *depotOrders {
	return &depotOrders{watcher: watcher, running: map[string]depotUse{}}
}

func (d *depotOrders) started(id string, o *wire.Order) {
	var use depotUse
	switch {
	case o.Relay != nil:
		use = depotUse{depot: depot.Location{URL: o.Relay.Place.URL, Pin: o.Relay.Place.Pin}, isRelay: true}
	case o.Depot != nil:
		use = depotUse{depot: depot.Location{URL: o.Depot.URL, Pin: o.Depot.Pin}}
	default:
		return
	}

	d.watcher.Retry(use.depot)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.running[id] = use
}

func (d *depotOrders) observe(id string, outcome session.Outcome) {
	d.mu.Lock()
	use, found := d.running[id]
	if outcome.State != wire.SessionRunning {
		delete(d.running, id)
	}
	d.mu.Unlock()
	if found && use.failedIn(outcome) {
		d.watcher.Note(use.depot, depot.ErrUnreachable)
	}
}

func (u depotUse) failedIn(outcome session.Outcome) bool {
	if u.isRelay {
		return outcome.Exit == wire.ExitRelayNoDepot || outcome.Exit == wire.ExitRelayPin
	}
	return outcome.Download.Stuck != "" && outcome.Download.Stuck != wire.StuckFailing
}
