package rotation

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/audit"
)

// ReplicaTTL is how long a replica is considered alive after its last report.
const ReplicaTTL = 30 * time.Second

const (
	reportInterval = 10 * time.Second
	idleInterval   = reportInterval
	passTimeout    = 30 * time.Second // timeout for one call to Engine.RunPass
)

// ReplicaReport is one replica's report on its progress in a rotation.
type ReplicaReport struct {
	ReplicaID        string    `json:"ID"`
	SettingKind      string    `json:"Kind"`
	AcceptedVersions []int64   `json:"Versions"` // accepted versions
	RunStartedAt     time.Time `json:"Run"`
	Step             string    `json:"Step"`
	ProvedRefusal    bool      `json:"Proved"` // the replica has verified that it rejects the retired value
	ErasedOldValue   bool      `json:"Erased"` // the replica's files contain only the target version
	At               time.Time `json:"At"`
}

// Tally counts machines by the version that they presented last.
type Tally struct {
	Total             int
	OnTargetVersion   int // machines that presented the target version
	Excluded          int // machines that presented another version and are excluded with --leave
	Behind            int // machines that presented another version and are not excluded
	RetiringUses      int64
	LastRetiringUseAt time.Time // last use of the retiring version by a machine that is not excluded
}

// RetiringPathUsage counts the requests to one API path in which an unidentified client used the retiring value.
type RetiringPathUsage struct {
	Path      string
	Uses      int64 // number of uses of the retiring value
	LastUseAt time.Time
}

// Store is what an engine needs from the store.
type Store interface {
	RotationState(ctx context.Context, kind string) (State, error)
	// UpdateRotation calls f to change the state, and stores the new state and f's audit events in one transaction.
	// If session is not zero, that login session must still be valid in the transaction. If f returns an
	// error, nothing changes.
	UpdateRotation(ctx context.Context, kind string, session secret.Digest, f func(*State) ([]audit.Event, error)) (State, error)
	// TallyMachinesByVersion counts the machines by the version that they presented last, and finds
	// the last use of the retiring version. The callback "moved" reports whether a version is equivalent
	// to the target, and "leave" lists the machines that are excluded with --leave.
	TallyMachinesByVersion(ctx context.Context, kind string, moved func(version int64) bool, leave []string) (Tally, error)
	// RetiringUsesByPath returns the uses of the retiring version by unknown callers, grouped by path.
	RetiringUsesByPath(ctx context.Context, kind string) ([]RetiringPathUsage, error)
	// MachinesBehind returns the sorted IDs of up to "limit" machines that are not on the target version yet. The
	// callback "moved" works as in TallyMachinesByVersion.
	MachinesBehind(ctx context.Context, kind string, moved func(version int64) bool, limit int) ([]string, error)
	SaveReplicaReport(ctx context.Context, r ReplicaReport) error
	ReplicaReports(ctx context.Context, kind string, since time.Time) ([]ReplicaReport, error)
	// UsesTrackedSince returns when the store began tracking uses of the retiring version. Earlier uses are unknown.
	UsesTrackedSince() time.Time
}

// SharedSetting manages this replica's local copy of the value being rotated: the gate token, the URL or the trust
// roots. Its methods are never called concurrently.
type SharedSetting interface {
	// ReadLocalValues reads the local values without activating them. Calling the returned "hold" function makes them
	// available to the next ActivateVersions.
	ReadLocalValues() (primary VersionDigest, secondary *VersionDigest, hold func(), err error)
	// PrepareVersion returns the version and the digest of the new value. A gate token is created if it does not
	// exist yet; signed material must already exist.
	PrepareVersion(version int64) (VersionDigest, error)
	// ActivateVersions activates the locally held values that the rotation state allows, and returns their versions.
	ActivateVersions(State) (versions []int64)
	// VerifyRefused returns an error unless the retired version is refused.
	VerifyRefused(ctx context.Context, retired int64) error
	// EraseAllExcept deletes all locally stored versions except "keep".
	EraseAllExcept(keep int64) error
	// HoldsOnlyVersion reports whether the given version is the only one stored locally.
	HoldsOnlyVersion(version int64) bool
}

// Engine drives the rotation of one kind of material on this replica, following the State in the store.
type Engine struct {
	SettingKind string
	Store       Store
	Material    SharedSetting
	ReplicaID   string               // this replica's ID
	QuietPeriod func() time.Duration // how long the old version must go unused before it is rejected; exceeds the longest check-in interval
	PassDelay   time.Duration        // delay between calls to RunPass while a rotation is running
	Log         hclog.Logger
	Now         func() time.Time

	kick chan struct{}

	passLock             chanMutex // held while the Material is in use
	refusalProvedForRun  time.Time // start time of the last rotation for which Material.VerifyRefused succeeded
	provedDuringRollback bool      // value of Run.RollingBack when Material.VerifyRefused last succeeded
	lastReportAt         time.Time

	mu               sync.Mutex
	lastErrText      string
	appliedPosition  position
	acceptedVersions []int64
	waitingFor       string
}

// Init prepares the engine. It must be called first.
func (e *Engine) Init() {
	e.kick = make(chan struct{}, 1)
	e.passLock = make(chanMutex, 1)
}

// chanMutex is a mutex whose holder can wait for the store. A simulated clock stands still while anyone waits for a sync.Mutex.
type chanMutex chan struct{}

func (m chanMutex) Lock()   { m <- struct{}{} }
func (m chanMutex) Unlock() { <-m }

// Kick wakes up Run, so that it calls RunPass immediately.
func (e *Engine) Kick() {
	select {
	case e.kick <- struct{}{}:
	default:
	}
}

// ReloadFromFiles rereads the material from local files and updates the rotation state to match. If it returns an error,
// nothing changes.
func (e *Engine) ReloadFromFiles(ctx context.Context) error {
	e.passLock.Lock()
	defer e.passLock.Unlock()
	for {
		if err := e.reloadOnce(ctx); !errors.Is(err, errStateChanged) {
			return err
		}
	}
}

func (e *Engine) reloadOnce(ctx context.Context) error {
	before, err := e.Store.RotationState(ctx, e.SettingKind)
	if err != nil {
		return err
	}

	primary, secondary, hold, err := e.Material.ReadLocalValues()
	if err != nil {
		return err
	}

	s, err := e.Store.UpdateRotation(ctx, e.SettingKind, secret.Digest{}, func(s *State) ([]audit.Event, error) {
		if s.position() != before.position() {
			return nil, errStateChanged
		}
		events, err := s.AdoptLocalValues(primary, secondary, e.Now())
		s.reconcileUndone()
		return events, err
	})
	if err != nil {
		return err
	}

	hold()
	versions, err := e.activateVersions(ctx, s)
	if err != nil {
		return err
	}
	if len(versions) == 0 {
		return fmt.Errorf("no accepted version of the %s setting found on this host", e.SettingKind)
	}

	e.Log.Info("material read", "kind", e.SettingKind, "accepted", versions)
	e.lastReportAt = time.Time{}
	e.Kick()
	return nil
}

// Run calls RunPass repeatedly until the context ends.
func (e *Engine) Run(ctx context.Context) {
	for {
		began := time.Now()
		running := e.RunPass(ctx)
		wait := idleInterval
		if running {
			wait = max(e.PassDelay, min(4*time.Since(began), reportInterval)) // back off after a slow pass, to limit load on the store
		} else if e.LastPassError() != "" {
			wait = time.Second // the state could not be read
		}

		select {
		case <-ctx.Done():
			return
		case <-e.kick:
		case <-time.After(wait):
		}
	}
}

// RunPass advances the rotation as far as it currently can. It reports whether a rotation is still running.
func (e *Engine) RunPass(ctx context.Context) (running bool) {
	e.passLock.Lock()
	defer e.passLock.Unlock()
	ctx, cancel := context.WithTimeout(ctx, passTimeout)
	defer cancel()
	for {
		s, moved, err := e.advanceOnce(ctx)
		if !errors.Is(ctx.Err(), context.Canceled) { // a shutdown is no fault of the store
			e.recordPassResult(err)
		}
		if !moved || err != nil {
			return s.Running()
		}
	}
}

func (e *Engine) recordPassResult(err error) {
	message := ""
	if err != nil {
		message = err.Error()
	}
	e.mu.Lock()
	same := e.lastErrText == message
	e.lastErrText = message
	e.mu.Unlock()
	if err != nil && !same {
		e.Log.Warn("cannot read or advance the state of rotations", "kind", e.SettingKind, "error", message)
	}
}

// LastPassError returns the error message from the last call to RunPass, or "" if that call succeeded.
func (e *Engine) LastPassError() string {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.lastErrText
}

func (e *Engine) advanceOnce(ctx context.Context) (s State, moved bool, err error) {
	if s, err = e.Store.RotationState(ctx, e.SettingKind); err != nil {
		return s, false, err
	}

	if s.needsGateTokenRedo() {
		s, err = e.Store.UpdateRotation(ctx, e.SettingKind, secret.Digest{}, func(s *State) ([]audit.Event, error) { return s.replaceRevivedToken(e.Now()) })
		return s, err == nil, err
	}

	if s.Running() && s.Run.Step == wire.StepWiden && s.Run.ToDigest.IsZero() {
		h, err := e.Material.PrepareVersion(s.Run.ToVersion)
		if err != nil {
			return s, false, err
		}
		s, err = e.Store.UpdateRotation(ctx, e.SettingKind, secret.Digest{}, func(s *State) ([]audit.Event, error) { return nil, s.RecordNewDigest(h) })
		return s, err == nil, err
	}

	versions, err := e.activateVersions(ctx, s)
	if err != nil {
		return s, false, err
	}
	if !s.Running() {
		return s, false, e.publishReport(ctx, s, versions)
	}

	if s.Run.Step == wire.StepNarrow {
		if err := e.retireOldValue(ctx, s); err != nil {
			return s, false, err
		}
	}

	if err := e.publishReport(ctx, s, versions); err != nil {
		return s, false, err
	}
	e.passLock.Unlock() // counting a large fleet is slow, and CatchUp must not wait for it
	defer e.passLock.Lock()

	f, err := e.collectFacts(ctx, s)
	if err != nil {
		return s, false, err
	}

	e.mu.Lock()
	e.waitingFor = s.WaitsFor(f, e.Now())
	e.mu.Unlock()

	step, back, proved := s.Run.Step, s.Run.RollingBack, s.Run.RefusalProvedAt
	run := s.Run // copied, because after a timeout the callback may still run while s is overwritten
	s, err = e.Store.UpdateRotation(ctx, e.SettingKind, secret.Digest{}, func(now *State) ([]audit.Event, error) {
		// If the state has changed since the facts were gathered, do nothing.
		sameRun := now.Running() && now.Run.StartedAt.Equal(run.StartedAt)
		if !sameRun || !now.Run.isAt(step, back) || !slices.Equal(now.Run.Excluded, run.Excluded) {
			return nil, nil
		}
		ev, _ := now.Advance(f, e.Now())
		return ev, nil
	})
	if err != nil {
		return s, false, err
	}

	moved = !s.Running() || !s.Run.isAt(step, back) || !s.Run.RefusalProvedAt.Equal(proved)
	if moved {
		e.Log.Info("rotation", "kind", e.SettingKind, "step", s.Run.Step, "back", s.Run.RollingBack,
			"from", s.Run.FromVersion, "to", s.Run.ToVersion, "ended", s.Run.Outcome)
	}

	return s, moved, nil
}

// isAt reports whether the run is at this step, and moving in this direction.
func (r *Run) isAt(step string, rollingBack bool) bool {
	return r.Step == step && r.RollingBack == rollingBack
}

// retireOldValue performs this replica's part of the final rotation step. It verifies that the retired value is
// rejected, and erases that value once all replicas have verified the same. ActivateVersions must already have run.
func (e *Engine) retireOldValue(ctx context.Context, s State) error {
	if !e.hasProvedRefusal(s) {
		if err := e.Material.VerifyRefused(ctx, s.RetiringVersion()); err != nil {
			return fmt.Errorf("cannot verify that retired version %d is rejected: %w", s.RetiringVersion(), err)
		}
		e.refusalProvedForRun, e.provedDuringRollback = s.Run.StartedAt, s.Run.RollingBack
	}

	if s.Run.RefusalProvedAt.IsZero() {
		return nil // keep the retired value until every replica has proved that it is refused
	}
	if e.Material.HoldsOnlyVersion(s.TargetVersion()) {
		return nil
	}

	return e.Material.EraseAllExcept(s.TargetVersion())
}

func (e *Engine) hasProvedRefusal(s State) bool {
	return e.refusalProvedForRun.Equal(s.Run.StartedAt) && !e.refusalProvedForRun.IsZero() && e.provedDuringRollback == s.Run.RollingBack
}

func (e *Engine) publishReport(ctx context.Context, s State, versions []int64) error {
	now := e.Now()
	if !s.Running() && now.Sub(e.lastReportAt) < reportInterval {
		return nil
	}

	r := ReplicaReport{ReplicaID: e.ReplicaID, SettingKind: e.SettingKind, AcceptedVersions: versions, At: now}
	if s.Running() {
		r.RunStartedAt, r.Step = s.Run.StartedAt, s.Run.Step
		r.ProvedRefusal = s.Run.Step == wire.StepNarrow && e.hasProvedRefusal(s)
		r.ErasedOldValue = s.Run.Step == wire.StepNarrow && e.Material.HoldsOnlyVersion(s.TargetVersion())
	}

	e.lastReportAt = now
	return e.Store.SaveReplicaReport(ctx, r)
}

// collectFacts collects the inputs for State.Advance.
func (e *Engine) collectFacts(ctx context.Context, s State) (Facts, error) {
	f := Facts{UsesTrackedSince: e.Store.UsesTrackedSince(), QuietPeriod: e.QuietPeriod()}
	replicas, err := e.Store.ReplicaReports(ctx, e.SettingKind, e.Now().Add(-ReplicaTTL))
	if err != nil {
		return f, err
	}

	f.RecordReplicas(s.Run, replicas)
	t, err := e.Store.TallyMachinesByVersion(ctx, e.SettingKind, s.HasTargetValue, s.Excluded())
	if err != nil {
		return f, err
	}

	f.MachinesBehind, f.LastRetiringUseAt = t.Behind, t.LastRetiringUseAt
	callers, err := e.Store.RetiringUsesByPath(ctx, e.SettingKind)
	if err != nil {
		return f, err
	}

	for _, c := range callers {
		if !s.IsExcluded(c.Path) && c.LastUseAt.After(f.LastRetiringUseAt) {
			f.LastRetiringUseAt = c.LastUseAt
		}
	}

	if s.Run.Drill && !s.Run.RollingBack {
		if f.Stragglers, err = e.findStragglers(ctx, s); err != nil {
			return f, err
		}
	}

	return f, nil
}

// findStragglers returns the machines that are not on the target version yet, and the paths at which unknown
// callers recently used the retiring value.
func (e *Engine) findStragglers(ctx context.Context, s State) ([]string, error) {
	names, err := e.Store.MachinesBehind(ctx, e.SettingKind, s.HasTargetValue, MaxListed)
	if err != nil {
		return nil, err
	}

	callers, err := e.Store.RetiringUsesByPath(ctx, e.SettingKind)
	if err != nil {
		return nil, err
	}

	for _, c := range callers {
		if len(names) < MaxListed && e.Now().Sub(c.LastUseAt) <= e.QuietPeriod() {
			names = append(names, c.Path)
		}
	}

	return names, nil
}

// UpdateState applies f to the stored rotation state, and wakes the engine to act on the change.
func (e *Engine) UpdateState(ctx context.Context, session secret.Digest, f func(*State) ([]audit.Event, error)) (State, error) {
	s, err := e.Store.UpdateRotation(ctx, e.SettingKind, session, f)
	e.Kick()
	return s, err
}
