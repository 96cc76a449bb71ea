package rotation

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/audit"
)

// State is what the store keeps about the rotation of one kind of material.
type State struct {
	Kind           string
	CurrentVersion int64         // version in use while no rotation is running, or 0 if there is none yet
	Digest         secret.Digest // digest of the value that CurrentVersion refers to
	// SecondaryVersion is the version in the secondary file, or 0 if there is none. While no rotation is running,
	// the plane accepts both CurrentVersion and SecondaryVersion.
	SecondaryVersion int64
	SecondaryDigest  secret.Digest
	HighestVersion   int64 // the highest version number so far; numbers are never reused
	Run              *Run  // the current rotation, or the last one
	// CurrentStatement is the signed statement that introduced CurrentVersion. It is zero for the
	// gate token, and for a value that was never rotated.
	CurrentStatement SignedStatement
	UndoneByRestore  *UndoneRotations // nil unless a restore may have revived a value
}

// SignedStatement holds a statement that announces a new URL or new trust roots, and a person's signature over it. This
// package treats the statement as opaque.
type SignedStatement struct {
	Statement, Signature string
}

// IsZero reports whether there is no statement.
func (s SignedStatement) IsZero() bool { return s == SignedStatement{} }

// SignedValue is a signed statement, together with the version and the digest of the value in it.
type SignedValue struct {
	SignedStatement
	VersionDigest
}

// Run is one rotation.
type Run struct {
	FromVersion, ToVersion int64
	FromDigest, ToDigest   secret.Digest // ToDigest is zero until the new value exists
	FromSigned, ToSigned   SignedStatement
	Step                   string // one of wire's Step constants
	RollingBack            bool   // the rotation goes back to FromVersion, after an abort or in the second half of a drill
	Aborted                bool   // a person aborted the rotation
	Drill                  bool
	DrillRollbackAt        time.Time // for a drill: when to start rolling back
	StartedBy              string
	StartedAt              time.Time
	StepStartedAt          time.Time
	RefusalProvedAt        time.Time // when every replica had verified that it refuses the retired value
	EndedAt                time.Time // zero while the rotation is running
	Outcome                string    // after the end: wire.RotationDone, RotationAborted or RotationDrilled
	Excluded               []string
	// DrillStragglers lists the clients that were still using the old version when a drill began to roll back. Each
	// element is a machine ID or, for unidentified clients, an API path.
	DrillStragglers []string
}

// MaxListed limits the number of machines and API paths in a rotation's lists, such as Run.DrillStragglers.
const MaxListed = 1000

// Errors returned by State's methods.
var (
	ErrNotRunning      = errors.New("no rotation is running")
	ErrNarrowing       = errors.New("the rotation can no longer be changed: the old version is already refused")
	ErrDrillRunning    = errors.New("a drill is running")
	ErrRunning         = errors.New("a rotation is running")
	ErrTooManyExcluded = fmt.Errorf("at most %d machines and paths can be excluded with --leave", MaxListed)
	ErrNoGateToken     = errors.New("this plane has no gate token")
	ErrUnsigned        = errors.New("the request requires a signed statement")
	ErrOtherRunning    = errors.New("another rotation of this kind is running")
)

// VersionError reports that a signed statement's version is not the next one in sequence.
type VersionError struct{ Got, Next int64 }

func (e *VersionError) Error() string {
	return fmt.Sprintf("the statement has version %d, but the next version is %d: another rotation was started in the meantime", e.Got, e.Next)
}

// Running reports whether a rotation is running.
func (s *State) Running() bool { return s.Run != nil && s.Run.EndedAt.IsZero() }

// TargetVersion is the version that machines should hold now.
func (s *State) TargetVersion() int64 {
	if !s.Running() {
		return s.CurrentVersion
	}
	if r := s.Run; r.RollingBack || r.Step == wire.StepWiden {
		return r.FromVersion
	}
	return s.Run.ToVersion
}

// HasTargetValue reports whether a machine on the given version already has the target value. Two versions can qualify:
// aborting a rotation of signed material reissues the old value under a new version number, while machines that
// never switched still report the original number.
//
// A drill must end by itself. On its way back, it waits only for the machines that have presented its value, and so not for
// an unused admission or a machine that an earlier rotation has left.
func (s *State) HasTargetValue(version int64) bool {
	if version == s.TargetVersion() {
		return true
	}
	goesBack := s.Running() && s.Run.RollingBack
	return goesBack && (s.Run.Drill || !s.Run.ToSigned.IsZero()) && version < s.Run.ToVersion
}

// RetiringVersion returns the version that the plane will soon refuse, or 0. The plane
// counts the uses of this version.
func (s *State) RetiringVersion() int64 {
	if !s.Running() {
		if s.SecondaryVersion != 0 && s.SecondaryVersion < s.CurrentVersion {
			return s.SecondaryVersion
		}
		return 0
	}

	switch r := s.Run; {
	case r.RollingBack:
		return r.ToVersion
	case r.Step == wire.StepWiden:
		return 0
	}

	return s.Run.FromVersion
}

// Accepts reports whether the plane accepts a value in this state. No other function decides this.
func (s *State) Accepts(version int64, digest secret.Digest) bool {
	if version == 0 || digest.IsZero() {
		return false
	}
	if !s.Running() {
		isCurrent := version == s.CurrentVersion && digest == s.Digest
		isSecondary := version == s.SecondaryVersion && digest == s.SecondaryDigest
		return isCurrent || isSecondary
	}

	r := s.Run
	narrow := r.Step == wire.StepNarrow
	if version == r.ToVersion && digest == r.ToDigest {
		return !narrow || !r.RollingBack
	}
	if version == r.FromVersion && digest == r.FromDigest {
		return !narrow || r.RollingBack
	}

	return false
}

// statementForVersion returns the statement of a version. The result is zero if the state has no such statement.
func (s *State) statementForVersion(version int64) SignedStatement {
	if version == s.CurrentVersion {
		return s.CurrentStatement
	}
	if r := s.Run; r != nil && version == r.ToVersion {
		return r.ToSigned
	} else if r != nil && version == r.FromVersion {
		return r.FromSigned
	}
	return SignedStatement{}
}

// TargetStatement returns the signed statement for the version that machines should hold now.
func (s *State) TargetStatement() SignedStatement { return s.statementForVersion(s.TargetVersion()) }

// SkipPastVersion ensures that the next version is higher than the one a machine has reported. After a restore from a
// backup, machines can be ahead of the store, and they would refuse a lower version.
func (s *State) SkipPastVersion(reported int64) { s.HighestVersion = max(s.HighestVersion, reported) }

// StartRequest is a request to start a rotation.
type StartRequest struct {
	By            string
	Drill         bool
	DrillDuration time.Duration // for a drill: how long to run before rolling back
	// SignedNewValue is the new value with its signature. It is nil for the gate token.
	SignedNewValue *SignedValue
}

// Start starts a rotation, or joins the running one.
func (s *State) Start(b StartRequest, now time.Time) ([]audit.Event, error) {
	if s.Running() {
		switch {
		case s.Run.Drill && !b.Drill:
			return nil, ErrDrillRunning
		case !s.Run.Drill && b.Drill:
			return nil, ErrRunning
		case b.asksForOtherValueThan(s):
			return nil, ErrOtherRunning
		}
		return nil, nil
	}

	if s.CurrentVersion == 0 {
		return nil, ErrNoGateToken
	}
	if b.SignedNewValue != nil && b.SignedNewValue.Version != s.HighestVersion+1 {
		return nil, &VersionError{b.SignedNewValue.Version, s.HighestVersion + 1}
	}

	r := &Run{FromVersion: s.CurrentVersion, FromDigest: s.Digest, FromSigned: s.CurrentStatement,
		Step: wire.StepWiden, Drill: b.Drill, StartedBy: b.By, StartedAt: now, StepStartedAt: now}
	switch {
	case b.Drill && s.SecondaryVersion != 0:
		return nil, ErrRunning // a manual rotation is running
	case b.Drill:
		r.ToVersion = s.HighestVersion + 1
		r.DrillRollbackAt = now.Add(b.DrillDuration)
	case s.SecondaryVersion > s.CurrentVersion:
		r.ToVersion, r.ToDigest = s.SecondaryVersion, s.SecondaryDigest
	case s.SecondaryVersion != 0: // finish a manual rotation
		r.FromVersion, r.FromDigest, r.ToVersion, r.ToDigest = s.SecondaryVersion, s.SecondaryDigest, s.CurrentVersion, s.Digest
	default:
		r.ToVersion = s.HighestVersion + 1
	}

	if b.SignedNewValue != nil {
		r.ToSigned = b.SignedNewValue.SignedStatement
	}

	s.Run, s.HighestVersion = r, max(s.HighestVersion, r.ToVersion)
	detail := map[string]string{"from": formatInt(r.FromVersion), "to": formatInt(r.ToVersion)}
	if r.Drill {
		detail["drill"] = "true"
	}

	return []audit.Event{s.auditEvent(now, b.By, "start", detail)}, nil
}

// asksForOtherValueThan reports whether the request names a value that the running rotation is not moving to.
func (r StartRequest) asksForOtherValueThan(s *State) bool {
	if r.SignedNewValue == nil {
		return false
	}
	isSameValue := r.SignedNewValue.SignedStatement == s.Run.ToSigned || r.SignedNewValue.Digest == s.Run.ToDigest
	return s.Run.RollingBack || !isSameValue
}

// RecordNewDigest records the digest of the new value.
func (s *State) RecordNewDigest(h VersionDigest) error {
	if !s.Running() || s.Run.ToVersion != h.Version {
		return nil // ignore the value, because it belongs to another rotation
	}
	if r := s.Run; !r.ToDigest.IsZero() && r.ToDigest != h.Digest {
		return &RetiredError{s.Kind, h.Version, true}
	}
	s.Run.ToDigest = h.Digest
	return nil
}

// Abort goes back to the previous value. Machines never accept a lower version of signed material.
// If some machines could already hold the new value, a person must therefore sign the previous
// value again, with the next version number. The parameter "again" holds that signature.
func (s *State) Abort(by string, again *SignedValue, now time.Time) ([]audit.Event, error) {
	switch {
	case !s.Running():
		return nil, ErrNotRunning
	case s.Run.RollingBack:
		return nil, nil
	case s.Run.Step == wire.StepNarrow:
		return nil, ErrNarrowing
	}

	if r := s.Run; !r.ToSigned.IsZero() && r.Step != wire.StepWiden {
		switch {
		case again == nil:
			return nil, ErrUnsigned
		case again.Version != s.HighestVersion+1:
			return nil, &VersionError{again.Version, s.HighestVersion + 1}
		case again.Digest != r.FromDigest:
			return nil, ErrOtherRunning
		}
		r.FromVersion, r.FromSigned, s.HighestVersion = again.Version, again.SignedStatement, again.Version
	}

	s.Run.Aborted = true
	return s.startRollback(by, nil, now), nil
}

func (s *State) startRollback(by string, missed []string, now time.Time) []audit.Event {
	r := s.Run
	fresh := r.Step == wire.StepWiden
	r.RollingBack, r.Step, r.StepStartedAt, r.DrillStragglers = true, wire.StepRoll, now, missed
	if fresh {
		// The roll step has not begun, so no machine has the new value yet.
		r.Step = wire.StepNarrow
	}

	detail := map[string]string{"to": formatInt(r.FromVersion)}
	if len(missed) > 0 {
		detail["missed"] = strconv.Itoa(len(missed))
	}

	return []audit.Event{s.auditEvent(now, by, "back", detail)}
}

// Exclude excludes the given machines and API paths from the rotation, so that it can retire the old value
// without waiting for them.
func (s *State) Exclude(by string, names []string, now time.Time) ([]audit.Event, error) {
	if !s.Running() {
		return nil, ErrNotRunning
	}

	r := s.Run
	var added []string
	for _, n := range names {
		if !slices.Contains(r.Excluded, n) && !slices.Contains(added, n) {
			added = append(added, n)
		}
	}

	if len(added) == 0 {
		return nil, nil
	}
	if r.Step == wire.StepNarrow {
		return nil, ErrNarrowing
	}
	if len(r.Excluded)+len(added) > MaxListed {
		return nil, ErrTooManyExcluded
	}

	r.Excluded = append(slices.Clone(r.Excluded), added...)
	ev := make([]audit.Event, 0, len(added))
	for _, n := range added {
		ev = append(ev, s.auditEvent(now, by, "leave", map[string]string{"left": n}))
	}

	return ev, nil
}

// IsExcluded reports whether this machine or path was excluded with Exclude. The replacement of a revived gate token waits
// for no path, because the unknown callers there are thieves, or machines that the restore has lost.
func (s *State) IsExcluded(who string) bool {
	if s.Kind == wire.MaterialGate && strings.HasPrefix(who, "/") && s.AcceptsRetiredValue() {
		return true
	}
	return slices.Contains(s.Excluded(), who)
}

// Excluded returns the machines and paths that were named with Exclude.
func (s *State) Excluded() []string {
	if !s.Running() {
		return nil
	}
	return s.Run.Excluded
}

// Facts holds the observations from which Advance decides whether a rotation can move to its next step.
type Facts struct {
	ReplicasAcceptBoth bool      // every live replica accepts both values
	MachinesBehind     int       // machines not yet on the target version, apart from excluded ones
	LastRetiringUseAt  time.Time // when the retiring value was last used, if ever; ignores excluded machines and paths
	UsesTrackedSince   time.Time // when the store began tracking uses; earlier uses are unknown
	QuietPeriod        time.Duration
	Stragglers         []string // machines and API paths that still use the old value; at most MaxListed
	AllProvedRefusal   bool     // every live replica has verified that it refuses the retired value
	AllErasedOldValue  bool     // no live replica has the retired value on its host
	LateReplicas       []string // replicas that hold up the current step; empty if there is only one replica
}

// UnusedSince returns the time since which the retiring value is known to have been unused.
func (s *State) UnusedSince(f Facts) time.Time {
	at := f.UsesTrackedSince
	for _, t := range []time.Time{f.LastRetiringUseAt, s.Run.StepStartedAt} {
		if t.After(at) {
			at = t
		}
	}
	return at
}

// Advance moves the rotation to its next step if f shows that the current step is complete.
func (s *State) Advance(f Facts, now time.Time) ([]audit.Event, bool) {
	if !s.Running() {
		return nil, false
	}

	r := s.Run
	drillIsOver := r.Drill && !now.Before(r.DrillRollbackAt)
	if drillIsOver && !r.RollingBack && r.Step != wire.StepNarrow {
		return s.startRollback("plane", f.Stragglers, now), true
	}

	switch r.Step {
	case wire.StepWiden:
		if f.ReplicasAcceptBoth && !r.ToDigest.IsZero() {
			return s.enterStep(wire.StepRoll, now), true
		}
	case wire.StepRoll:
		if f.MachinesBehind == 0 {
			return s.enterStep(wire.StepProve, now), true
		}
	case wire.StepProve:
		switch {
		case f.MachinesBehind > 0:
			return s.enterStep(wire.StepRoll, now), true
		case now.Sub(s.UnusedSince(f)) <= f.QuietPeriod:
		case r.Drill && !r.RollingBack:
			return s.startRollback("plane", nil, now), true
		default:
			return s.enterStep(wire.StepNarrow, now), true
		}
	case wire.StepNarrow:
		switch {
		case r.RefusalProvedAt.IsZero() && f.AllProvedRefusal:
			r.RefusalProvedAt = now
			return []audit.Event{s.auditEvent(now, "plane", "proved", map[string]string{"retired": formatInt(s.RetiringVersion())})}, true
		case !r.RefusalProvedAt.IsZero() && f.AllErasedOldValue:
			return s.finish(now), true
		}
	}

	return nil, false
}

func (s *State) enterStep(to string, now time.Time) []audit.Event {
	s.Run.Step, s.Run.StepStartedAt = to, now
	return []audit.Event{s.auditEvent(now, "plane", to, map[string]string{"to": formatInt(s.TargetVersion())})}
}

func (s *State) finish(now time.Time) []audit.Event {
	r := s.Run
	retired := s.RetiringVersion()
	s.CurrentVersion, s.Digest, s.CurrentStatement = r.ToVersion, r.ToDigest, r.ToSigned

	r.Outcome = wire.RotationDone
	if r.RollingBack {
		s.CurrentVersion, s.Digest, s.CurrentStatement = r.FromVersion, r.FromDigest, r.FromSigned
		r.Outcome = wire.RotationAborted
		if r.Drill && !r.Aborted {
			r.Outcome = wire.RotationDrilled
		}
	}

	s.SecondaryVersion, s.SecondaryDigest = 0, secret.Digest{}
	r.EndedAt = now
	s.reconcileUndone()
	return []audit.Event{s.auditEvent(now, "plane", r.Outcome, map[string]string{"version": formatInt(s.CurrentVersion), "retired": formatInt(retired)})}
}

func (s *State) auditEvent(now time.Time, by, what string, detail map[string]string) audit.Event {
	if detail["version"] != "" && s.Kind != wire.MaterialGate { // a URL or root is no secret, and State.ReplayIntoUndone needs it
		detail["digest"] = s.Digest.Hex()
	}
	return audit.Event{At: now, Actor: by, Action: "rotation." + what, Subject: "material:" + s.Kind, Detail: detail}
}

func formatInt(n int64) string { return strconv.FormatInt(n, 10) }

// Clone returns a deep copy.
func (s *State) Clone() State {
	c := *s
	if s.Run != nil {
		r := *s.Run
		r.Excluded, r.DrillStragglers = slices.Clone(r.Excluded), slices.Clone(r.DrillStragglers)
		c.Run = &r
	}

	if s.UndoneByRestore != nil {
		u := *s.UndoneByRestore
		u.ValidVersions, u.RetiredDigests = slices.Clone(u.ValidVersions), slices.Clone(u.RetiredDigests)
		c.UndoneByRestore = &u
	}

	return c
}
