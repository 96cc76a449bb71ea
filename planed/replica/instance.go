package replica

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/tooold"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/admin"
	"fleet.example/fleet/planed/rotation"
	"fleet.example/fleet/planed/store"
)

const (
	roundInterval    = time.Second
	minRoundInterval = 50 * time.Millisecond // minimum delay between rounds, so WaitUntilCurrent calls cannot flood the store
	maxStaleness     = 10 * time.Second      // how long a replica keeps serving after its last successful round
	reportTTL        = time.Hour             // how long planed status lists a replica after its last report

	prefixReplica = "replica/"
)

// Instance is one running replica. It works in rounds: each round loads changes from the store and publishes
// the replica's status report.
type Instance struct {
	Shared *SharedState
	Log    hclog.Logger
	// ReloadCachedState reloads the replica's cached state from the store.
	ReloadCachedState func(context.Context) error
	// BuildReport returns the report of this replica, without State and ReportedAt.
	BuildReport func() admin.Replica

	kick         chan struct{}
	lastReportAt atomic.Pointer[time.Time] // start time of the last round that published a report

	mu                  sync.Mutex
	nextRound           *syncRound      // the upcoming round, which WaitUntilCurrent waits for
	lastErr             error           // error of the last round, or nil
	peers               []admin.Replica // cached reports of the other replicas
	duplicateNameSeenAt time.Time       // when another process last reported under this replica's name
}

type syncRound struct {
	done chan struct{}
	err  error
}

// RequireSupportedPeers returns an error if another replica that is serving is too old. Such a replica
// would drop or misread this one's data. "name" is this replica's name: a report under it comes from the process that it replaces.
func (inst *Instance) RequireSupportedPeers(ctx context.Context, name string) error {
	all, _, err := inst.readReports(ctx)
	for _, r := range all {
		if r.Name != name && r.State == admin.ReplicaServing && r.Level.IsTooOld() {
			return fault.New(fault.Refused, tooold.CodePlane, "the replica %s has version %s, which is too old to run beside this planed", r.Name, r.Version).
				WithHint("upgrade every replica to 0.1.0-3948 first, or stop all old replicas, and wait 30 seconds before you start this one")
		}
	}
	return err
}

// Join performs the first synchronization with the database. Call it before any of the methods below.
func (inst *Instance) Join(ctx context.Context) error {
	inst.kick, inst.nextRound = make(chan struct{}, 1), &syncRound{done: make(chan struct{})}
	inst.lastReportAt.Store(new(time.Time))
	return inst.runSyncRound(ctx)
}

// Run periodically synchronizes with the database until ctx is done.
func (inst *Instance) Run(ctx context.Context) {
	sweep := time.NewTicker(time.Minute)
	defer sweep.Stop()

	for {
		select {
		case <-ctx.Done():
			return
		case <-sweep.C:
			inst.Shared.store.SweepShared(ctx, time.Now()) // ignore errors: the next sweep retries
		case <-inst.kick:
		case <-time.After(roundInterval):
		}
		inst.runSyncRound(ctx)
		time.Sleep(minRoundInterval)
	}
}

// Leave tells the other replicas that this one has stopped. Call it after Run has returned.
func (inst *Instance) Leave(ctx context.Context) error {
	return inst.exchangeReports(ctx, admin.ReplicaStopped)
}

func (inst *Instance) runSyncRound(running context.Context) error {
	ctx, cancel := context.WithTimeout(store.WithUrgency(running), maxStaleness)
	defer cancel()
	inst.mu.Lock()
	r, began := inst.nextRound, time.Now()
	inst.nextRound = &syncRound{done: make(chan struct{})}
	inst.mu.Unlock()
	r.err = inst.ReloadCachedState(ctx)
	close(r.done)

	err := r.err
	if err == nil && began.Sub(*inst.lastReportAt.Load()) >= roundInterval {
		if err = inst.exchangeReports(ctx, admin.ReplicaServing); err == nil {
			inst.lastReportAt.Store(&began)
		}
	}
	inst.mu.Lock()
	defer inst.mu.Unlock()
	if err != nil && inst.lastErr == nil && running.Err() == nil {
		inst.Log.Error("this replica cannot synchronize with the database", "error", err.Error())
	} else if err == nil && inst.lastErr != nil {
		inst.Log.Info("this replica is up to date again")
	}
	inst.lastErr = err
	return err
}

// readReports returns the latest report of each replica, and a map from replica name to record revision.
func (inst *Instance) readReports(ctx context.Context) (all []admin.Replica, revisions map[string]int64, err error) {
	records, err := inst.Shared.store.ListShared(ctx, prefixReplica)
	revisions = map[string]int64{}
	for _, record := range records {
		var r admin.Replica
		plain, err := inst.Shared.decrypt(record)
		if err != nil {
			return nil, nil, err
		}

		if err := json.Unmarshal(plain, &r); err != nil {
			return nil, nil, err
		}
		all, revisions[r.Name] = append(all, withoutStaleClaims(r, time.Now())), record.Revision
	}

	return all, revisions, err
}

// withoutStaleClaims returns what a stored report still says about its replica.
func withoutStaleClaims(r admin.Replica, now time.Time) admin.Replica {
	switch {
	case r.State == admin.ReplicaStopped: // its last report can name the work that the shutdown cancelled
		r.WaitingFor = []string{}
	case r.State == admin.ReplicaServing && now.Sub(r.ReportedAt.Time) > rotation.ReplicaTTL:
		r.State = admin.ReplicaSilent
	}
	return r
}

// exchangeReports reads the other replicas' status reports and publishes this replica's own.
func (inst *Instance) exchangeReports(ctx context.Context, state string) error {
	all, revisions, err := inst.readReports(ctx)
	if err != nil {
		return err
	}

	me := inst.ownReport(state)
	mine := store.SharedRecord{Name: prefixReplica + me.Name, Revision: revisions[me.Name], Expires: me.ReportedAt.Add(reportTTL)}
	hasDuplicate := !inst.lastReportAt.Load().IsZero() &&
		slices.ContainsFunc(all, func(r admin.Replica) bool { return r.Name == me.Name && processID(r) != processID(me) })
	others := slices.DeleteFunc(all, func(r admin.Replica) bool { return r.Name == me.Name })

	inst.mu.Lock()
	if inst.peers = others; hasDuplicate {
		inst.duplicateNameSeenAt = time.Now()
	}
	inst.mu.Unlock()

	if mine.Value, err = json.Marshal(me); err != nil {
		return err
	}

	return inst.Shared.write(ctx, mine)
}

// processID returns an ID for a replica's process. The ID changes when the replica restarts.
func processID(r admin.Replica) string { return fmt.Sprint(r.Name, " ", r.StartedAt.UnixMilli()) }

func (inst *Instance) ownReport(state string) admin.Replica {
	me := inst.BuildReport()
	me.Level = wire.CurrentLevel
	me.State, me.ReportedAt = state, wire.Time{Time: time.Now()}
	inst.mu.Lock()
	defer inst.mu.Unlock()
	if time.Since(inst.duplicateNameSeenAt) < maxStaleness {
		me.WaitingFor = append(me.WaitingFor, "a unique name: another process has the same --replica-name")
	}
	return me
}

// Ready reports whether the replica has recently read and written the store. It takes no lock.
func (inst *Instance) Ready() bool { return time.Since(*inst.lastReportAt.Load()) < maxStaleness }

// WaitUntilCurrent waits until the replica knows everything that the store contained at the time of the call.
// Concurrent calls share one read. Errors wrap store.ErrStorage.
func (inst *Instance) WaitUntilCurrent(ctx context.Context) (err error) {
	inst.mu.Lock()
	r := inst.nextRound
	inst.mu.Unlock()

	select {
	case inst.kick <- struct{}{}:
	default:
	}

	ctx, cancel := context.WithTimeout(ctx, maxStaleness/2)
	defer cancel()

	select {
	case <-r.done:
		err = r.err
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err != nil {
		return fmt.Errorf("%w: this replica is not up to date: %s", store.ErrStorage, err)
	}

	return nil
}

// ReplicaStatuses returns this replica's status, followed by the cached reports of the others, sorted by name.
func (inst *Instance) ReplicaStatuses() []admin.Replica {
	me := inst.ownReport(admin.ReplicaServing)
	me.Self, me.ReportedAt.Time = true, *inst.lastReportAt.Load()

	inst.mu.Lock()
	defer inst.mu.Unlock()

	if inst.lastErr != nil {
		me.State, me.WaitingFor = admin.ReplicaWaiting, append(me.WaitingFor, "the database: "+inst.lastErr.Error())
	} else if !inst.Ready() {
		me.State, me.WaitingFor = admin.ReplicaWaiting, append(me.WaitingFor, "the database to respond")
	}

	others := slices.SortedFunc(slices.Values(inst.peers), func(a, b admin.Replica) int { return cmp.Compare(a.Name, b.Name) })
	if me.State != admin.ReplicaServing {
		for i := range others {
			others[i].State = admin.ReplicaUnknown
		}
	}

	return append([]admin.Replica{me}, others...)
}
