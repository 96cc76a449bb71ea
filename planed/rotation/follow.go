package rotation

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// Follower is a SharedSetting that gets values from other replicas.
type Follower interface {
	// FetchRequiredValues fetches the values that the state requires. The engine calls it before each ActivateVersions.
	FetchRequiredValues(context.Context, State) error
}

// ValuesToKeep returns the values that each replica must keep on disk, with the primary value first.
func (s *State) ValuesToKeep() []VersionDigest {
	kept := []VersionDigest{{s.CurrentVersion, s.Digest}, {s.SecondaryVersion, s.SecondaryDigest}}
	if s.Running() {
		kept = []VersionDigest{{s.Run.FromVersion, s.Run.FromDigest}, {s.Run.ToVersion, s.Run.ToDigest}}
	}
	return slices.DeleteFunc(kept, func(h VersionDigest) bool {
		isProvedRetired := s.Running() && !s.Run.RefusalProvedAt.IsZero() && h.Version != s.TargetVersion()
		return h.Digest.IsZero() || isProvedRetired
	})
}

// position is the subset of State that determines which values a replica stores, accepts and distributes.
type position struct {
	version, secondaryVersion, highestVersion int64
	step                                      string
	toDigest                                  secret.Digest
	isRollback, refusalProved                 bool
}

func (s *State) position() position {
	p := position{version: s.CurrentVersion, secondaryVersion: s.SecondaryVersion, highestVersion: s.HighestVersion}
	if r := s.Run; s.Running() {
		p.step, p.toDigest, p.isRollback, p.refusalProved = r.Step, r.ToDigest, r.RollingBack, !r.RefusalProvedAt.IsZero()
	}
	return p
}

// errStateChanged means that another replica changed the state while this one read its files.
var errStateChanged = errors.New("another replica changed the state of the rotation")

// activateVersions makes this replica accept the versions that s allows, and returns them. The caller holds e.passLock.
func (e *Engine) activateVersions(ctx context.Context, s State) (versions []int64, err error) {
	if f, ok := e.Material.(Follower); ok {
		if err := f.FetchRequiredValues(ctx, s); err != nil {
			return nil, err
		}
	}

	versions = e.Material.ActivateVersions(s)
	e.mu.Lock()
	defer e.mu.Unlock()

	if e.appliedPosition != s.position() {
		e.waitingFor, e.lastReportAt = "", time.Time{}
	}

	e.appliedPosition, e.acceptedVersions = s.position(), versions
	return versions, nil
}

// CatchUp applies the changes that other replicas have made to the state.
func (e *Engine) CatchUp(ctx context.Context) error {
	s, err := e.Store.RotationState(ctx, e.SettingKind)
	e.mu.Lock()
	current := e.appliedPosition == s.position()
	e.mu.Unlock()
	if err != nil || current {
		return err
	}

	e.passLock.Lock()
	defer e.passLock.Unlock()
	defer e.Kick()

	if s, err = e.Store.RotationState(ctx, e.SettingKind); err == nil { // reread, because RunPass may have applied a newer state
		_, err = e.activateVersions(ctx, s)
	}

	return err
}

// Progress returns the versions that this replica accepts, and what a running rotation waits for.
func (e *Engine) Progress() (accepted []int64, waiting string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.acceptedVersions, e.waitingFor
}

// WithdrawReplicaReport tells the other replicas not to wait for this one. Call it after Run has returned.
func (e *Engine) WithdrawReplicaReport(ctx context.Context) error {
	return e.Store.SaveReplicaReport(ctx, ReplicaReport{ReplicaID: e.ReplicaID, SettingKind: e.SettingKind, At: e.Now().Add(-2 * ReplicaTTL)})
}

// WaitsFor describes what is blocking the current rotation, as a phrase that follows "waiting for".
func (s *State) WaitsFor(f Facts, now time.Time) string {
	who := "every running plane"
	if len(f.LateReplicas) > 0 {
		who = "the replica " + strings.Join(f.LateReplicas, " and ")
	}

	switch step := s.Run.Step; {
	case step == wire.StepWiden:
		return who + " to accept both versions"
	case step == wire.StepNarrow:
		return who + " to refuse and erase the old version"
	case step == wire.StepRoll || f.MachinesBehind > 0:
		return "machines to use the new version"
	}

	return "the old version to be unused for " + f.QuietPeriod.String() +
		"; it has been unused for " + max(0, now.Sub(s.UnusedSince(f))).Round(time.Second).String()
}

// RecordReplicas fills in the facts about replicas from the reports of the live replicas.
func (f *Facts) RecordReplicas(run *Run, replicas []ReplicaReport) {
	f.ReplicasAcceptBoth, f.AllProvedRefusal, f.AllErasedOldValue = len(replicas) > 0, len(replicas) > 0, len(replicas) > 0
	for _, r := range replicas {
		ready := slices.Contains(r.AcceptedVersions, run.FromVersion) && slices.Contains(r.AcceptedVersions, run.ToVersion)
		narrows := r.RunStartedAt.Equal(run.StartedAt) && r.Step == wire.StepNarrow
		proved, erased := narrows && r.ProvedRefusal, narrows && r.ErasedOldValue
		f.ReplicasAcceptBoth = f.ReplicasAcceptBoth && ready
		f.AllProvedRefusal = f.AllProvedRefusal && proved
		f.AllErasedOldValue = f.AllErasedOldValue && erased
		done := ready
		if run.Step == wire.StepNarrow {
			awaitsErasure := !erased && !run.RefusalProvedAt.IsZero()
			done = proved && !awaitsErasure
		}
		if !done && len(replicas) > 1 {
			f.LateReplicas = append(f.LateReplicas, r.ReplicaID)
		}
	}

	slices.Sort(f.LateReplicas)
}
