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
func (m *Instance) RequireSupportedPeers(ctx context.Context, name string) error {
	all, _, err := m.readReports(ctx)
	for _, r := range all {
		if r.Name != name && r.State == admin.ReplicaServing && r.Level.IsTooOld() {
			return fault.New(fault.Refused, tooold.CodePlane, "the replica %s has version %s, which is too old to run beside this planed", r.Name, r.Version).
				WithHint("upgrade every replica to 0.1.0-3948 first, or stop all old replicas, and wait 30 seconds before you start this one")
		}
	}
	return err
}

// Join performs the first synchronization with the database. Call it before any of the methods below.
func (m *Instance) Join(ctx context.Context) error {
	m.kick, m.nextRound = make(chan struct{}, 1), &syncRound{done: make(chan struct{})}
	m.lastReportAt.Store(new(time.Time))
	return m.runSyncRound(ctx)
}

// Run periodically synchronizes with the database until ctx is done.
func (m *Instance) Run(ctx context.Context) {
	sweep := time.NewTicker(time.Minute)
	defer sweep.Stop()

	for {
		select {
		case <-ctx.Done():
			return
		case <-sweep.C:
			m.Shared.store.SweepShared(ctx, time.Now()) // ignore errors: the next sweep retries
		case <-m.kick:
		case <-time.After(roundInterval):
		}
		m.runSyncRound(ctx)
		time.Sleep(minRoundInterval)
	}
}

// Leave tells the other replicas that this one has stopped. Call it after Run has returned.
func (m *Instance) Leave(ctx context.Context) error {
	return m.exchangeReports(ctx, admin.ReplicaStopped)
}

func (m *Instance) runSyncRound(running context.Context) error {
	ctx, cancel := context.WithTimeout(store.WithUrgency(running), maxStaleness)
	defer cancel()
	m.mu.Lock()
	r, began := m.nextRound, time.Now()
	m.nextRound = &syncRound{done: make(chan struct{})}
	m.mu.Unlock()
	r.err = m.ReloadCachedState(ctx)
	close(r.done)

	err := r.err
	if err == nil && began.Sub(*m.lastReportAt.Load()) >= roundInterval {
		if err = m.exchangeReports(ctx, admin.ReplicaServing); err == nil {
			m.lastReportAt.Store(&began)
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if err != nil && m.lastErr == nil && running.Err() == nil {
		m.Log.Error("this replica cannot synchronize with the database", "error", err.Error())
	} else if err == nil && m.lastErr != nil {
		m.Log.Info("this replica is up to date again")
	}
	m.lastErr = err
	return err
}

// readReports returns the latest report of each replica, and a map from replica name to record revision.
func (m *Instance) readReports(ctx context.Context) (all []admin.Replica, revisions map[string]int64, err error) {
	records, err := m.Shared.store.ListShared(ctx, prefixReplica)
	revisions = map[string]int64{}
	for _, record := range records {
		var r admin.Replica
		plain, err := m.Shared.decrypt(record)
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
func (m *Instance) exchangeReports(ctx context.Context, state string) error {
	all, revisions, err := m.readReports(ctx)
	if err != nil {
		return err
	}

	me := m.ownReport(state)
	mine := store.SharedRecord{Name: prefixReplica + me.Name, Revision: revisions[me.Name], Expires: me.ReportedAt.Add(reportTTL)}
	hasDuplicate := !m.lastReportAt.Load().IsZero() &&
		slices.ContainsFunc(all, func(r admin.Replica) bool { return r.Name == me.Name && processID(r) != processID(me) })
	others := slices.DeleteFunc(all, func(r admin.Replica) bool { return r.Name == me.Name })

	m.mu.Lock()
	if m.peers = others; hasDuplicate {
		m.duplicateNameSeenAt = time.Now()
	}
	m.mu.Unlock()

	if mine.Value, err = json.Marshal(me); err != nil {
		return err
	}

	return m.Shared.write(ctx, mine)
}

// processID returns an ID for a replica's process. The ID changes when the replica restarts.
func processID(r admin.Replica) string { return fmt.Sprint(r.Name, " ", r.StartedAt.UnixMilli()) }

func (m *Instance) ownReport(state string) admin.Replica {
	me := m.BuildReport()
	me.Level = wire.CurrentLevel
	me.State, me.ReportedAt = state, wire.Time{Time: time.Now()}
	m.mu.Lock()
	defer m.mu.Unlock()
	if time.Since(m.duplicateNameSeenAt) < maxStaleness {
		me.WaitingFor = append(me.WaitingFor, "a unique name: another process has the same --replica-name")
	}
	return me
}

// Ready reports whether the replica has recently read and written the store. It takes no lock.
func (m *Instance) Ready() bool { return time.Since(*m.lastReportAt.Load()) < maxStaleness }

// WaitUntilCurrent waits until the replica knows everything that the store contained at the time of the call.
// Concurrent calls share one read. Errors wrap store.ErrStorage.
func (m *Instance) WaitUntilCurrent(ctx context.Context) (err error) {
	m.mu.Lock()
	r := m.nextRound
	m.mu.Unlock()

	select {
	case m.kick <- struct{}{}:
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
func (m *Instance) ReplicaStatuses() []admin.Replica {
	me := m.ownReport(admin.ReplicaServing)
	me.Self, me.ReportedAt.Time = true, *m.lastReportAt.Load()

	m.mu.Lock()
	defer m.mu.Unlock()

	if m.lastErr != nil {
		me.State, me.WaitingFor = admin.ReplicaWaiting, append(me.WaitingFor, "the database: "+m.lastErr.Error())
	} else if !m.Ready() {
		me.State, me.WaitingFor = admin.ReplicaWaiting, append(me.WaitingFor, "the database to respond")
	}

	others := slices.SortedFunc(slices.Values(m.peers), func(a, b admin.Replica) int { return cmp.Compare(a.Name, b.Name) })
	if me.State != admin.ReplicaServing {
		for i := range others {
			others[i].State = admin.ReplicaUnknown
		}
	}

	return append([]admin.Replica{me}, others...)
}
