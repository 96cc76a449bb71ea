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

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/admin"
	"fleet.example/fleet/planed/rotation"
	"fleet.example/fleet/planed/store"
)

const (
	roundInterval    = time.Second
	minRoundInterval = 50 * time.Millisecond // minimum delay between rounds, so Refresh calls cannot flood the store
	trustFor         = 10 * time.Second      // how long a replica keeps serving after its last successful round
	listedFor        = time.Hour             // how long planed status lists a replica after its last report

	prefixReplica = "replica/"
)

// Instance is one running replica. It works in rounds: each round loads changes from the store and publishes
// the replica's status report.
type Instance struct {
	Shared *SharedState
	Log    hclog.Logger
	// CatchUp reloads the replica's cached state from the store.
	CatchUp func(context.Context) error
	// Describe returns the report of this replica, without State and ReportedAt.
	Describe func() admin.Replica

	kick     chan struct{}
	reported atomic.Pointer[time.Time] // start time of the last round that published a report

	mu              sync.Mutex
	next            *round          // the upcoming round, which Refresh waits for
	failure         error           // error of the last round, or nil
	others          []admin.Replica // cached reports of the other replicas
	duplicateSeenAt time.Time       // when another process last reported under this replica's name
}

type round struct {
	done chan struct{}
	err  error
}

// Join performs the first synchronization with the database. Call it before any other method.
func (m *Instance) Join(ctx context.Context) error {
	m.kick, m.next = make(chan struct{}, 1), &round{done: make(chan struct{})}
	m.reported.Store(new(time.Time))
	return m.round(ctx)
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
		m.round(ctx)
		time.Sleep(minRoundInterval)
	}
}

// Leave tells the other replicas that this one has stopped. Call it after Run has returned.
func (m *Instance) Leave(ctx context.Context) error { return m.report(ctx, admin.ReplicaStopped) }

func (m *Instance) round(running context.Context) error {
	ctx, cancel := context.WithTimeout(store.Urgent(running), trustFor)
	defer cancel()
	m.mu.Lock()
	r, began := m.next, time.Now()
	m.next = &round{done: make(chan struct{})}
	m.mu.Unlock()
	r.err = m.CatchUp(ctx)
	close(r.done)

	err := r.err
	if err == nil && began.Sub(*m.reported.Load()) >= roundInterval {
		if err = m.report(ctx, admin.ReplicaServing); err == nil {
			m.reported.Store(&began)
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if err != nil && m.failure == nil && running.Err() == nil {
		m.Log.Error("this replica cannot synchronize with the database", "error", err.Error())
	} else if err == nil && m.failure != nil {
		m.Log.Info("this replica is up to date again")
	}
	m.failure = err
	return err
}

// reports returns the latest report of each replica, and a map from replica name to record revision.
func (m *Instance) reports(ctx context.Context) (all []admin.Replica, revisions map[string]int64, err error) {
	records, err := m.Shared.store.Shared(ctx, prefixReplica)
	revisions = map[string]int64{}
	for _, record := range records {
		var r admin.Replica
		plain, err := m.Shared.open(record)
		if err != nil {
			return nil, nil, err
		}

		if err := json.Unmarshal(plain, &r); err != nil {
			return nil, nil, err
		}
		if r.State == admin.ReplicaServing && time.Since(r.ReportedAt.Time) > rotation.ReplicaTTL {
			r.State = admin.ReplicaSilent
		}
		all, revisions[r.Name] = append(all, r), record.Revision
	}

	return all, revisions, err
}

// report reads the other replicas' status reports and publishes this replica's own.
func (m *Instance) report(ctx context.Context, state string) error {
	all, revisions, err := m.reports(ctx)
	if err != nil {
		return err
	}

	me := m.self(state)
	mine := store.Record{Name: prefixReplica + me.Name, Revision: revisions[me.Name], Expires: me.ReportedAt.Add(listedFor)}
	hasDuplicate := !m.reported.Load().IsZero() && slices.ContainsFunc(all, func(r admin.Replica) bool { return r.Name == me.Name && process(r) != process(me) })
	others := slices.DeleteFunc(all, func(r admin.Replica) bool { return r.Name == me.Name })

	m.mu.Lock()
	if m.others = others; hasDuplicate {
		m.duplicateSeenAt = time.Now()
	}
	m.mu.Unlock()

	if mine.Value, err = json.Marshal(me); err != nil {
		return err
	}

	return m.Shared.write(ctx, mine)
}

// process returns an ID for a replica's process. The ID changes when the replica restarts.
func process(r admin.Replica) string { return fmt.Sprint(r.Name, " ", r.StartedAt.UnixMilli()) }

func (m *Instance) self(state string) admin.Replica {
	me := m.Describe()
	me.Features = wire.PlaneFeatures
	me.State, me.ReportedAt = state, wire.Time{Time: time.Now()}
	m.mu.Lock()
	defer m.mu.Unlock()
	if time.Since(m.duplicateSeenAt) < trustFor {
		me.Waiting = append(me.Waiting, "a unique name: another process has the same --replica-name")
	}
	return me
}

// OthersHave reports whether each other replica that serves has a feature. m can be nil.
func (m *Instance) OthersHave(feature string) bool {
	if m == nil {
		return true
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return !slices.ContainsFunc(m.others, func(r admin.Replica) bool {
		return r.State == admin.ReplicaServing && !slices.Contains(r.Features, feature)
	})
}

// Ready reports whether the replica has recently read and written the store. It takes no lock.
func (m *Instance) Ready() bool { return time.Since(*m.reported.Load()) < trustFor }

// Refresh waits until the replica knows everything that the store contained at the time of the call.
// Concurrent calls share one read. Errors wrap store.ErrStorage.
func (m *Instance) Refresh(ctx context.Context) (err error) {
	m.mu.Lock()
	r := m.next
	m.mu.Unlock()

	select {
	case m.kick <- struct{}{}:
	default:
	}

	ctx, cancel := context.WithTimeout(ctx, trustFor/2)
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

// Replicas returns this replica's status, followed by the cached reports of the others, sorted by name.
func (m *Instance) Replicas() []admin.Replica {
	me := m.self(admin.ReplicaServing)
	me.Self, me.ReportedAt.Time = true, *m.reported.Load()

	m.mu.Lock()
	defer m.mu.Unlock()

	if m.failure != nil {
		me.State, me.Waiting = admin.ReplicaWaiting, append(me.Waiting, "the database: "+m.failure.Error())
	} else if !m.Ready() {
		me.State, me.Waiting = admin.ReplicaWaiting, append(me.Waiting, "the database to respond")
	}

	others := slices.SortedFunc(slices.Values(m.others), func(a, b admin.Replica) int { return cmp.Compare(a.Name, b.Name) })
	if me.State != admin.ReplicaServing {
		for i := range others {
			others[i].State = admin.ReplicaUnknown
		}
	}

	return append([]admin.Replica{me}, others...)
}
