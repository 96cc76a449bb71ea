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
	Kind    string
	Version int64         // version in use while no rotation is running, or 0 if there is none yet
	Digest  secret.Digest // digest of the value that Version refers to
	// Second is the version in the secondary file, or 0 if there is none. While no rotation is running,
	// the plane accepts both Version and Second.
	Second       int64
	SecondDigest secret.Digest
	High         int64 // the highest version number so far; numbers are never reused
	Run          *Run  // the current rotation, or the last one
	// Signed is the signed statement that introduced Version. It is zero for the
	// gate token, and for a value that was never rotated.
	Signed Signed
	Undone *Undone // nil unless a restore may have revived a value
}

// Signed holds a statement that announces a new URL or new trust roots, and a person's signature over it. This
// package treats the statement as opaque.
type Signed struct {
	Statement, Signature string
}

// IsZero reports whether there is no statement.
func (s Signed) IsZero() bool { return s == Signed{} }

// Signing is a signed statement, together with the version and the digest of the value in it.
type Signing struct {
	Signed
	Holding
}

// Run is one rotation.
type Run struct {
	From, To             int64
	FromDigest, ToDigest secret.Digest // ToDigest is zero until the new value exists
	FromSigned, ToSigned Signed
	Step                 string // one of wire's Step constants
	Back                 bool   // the rotation goes back to From, after an abort or in the second half of a drill
	Aborted              bool   // a person aborted the rotation
	Drill                bool
	Until                time.Time // for a drill: when to start rolling back
	By                   string
	StartedAt            time.Time
	StepAt               time.Time
	ProvedAt             time.Time // when every replica had verified that it refuses the retired value
	EndedAt              time.Time // zero while the rotation is running
	Outcome              string    // after the end: wire.RotationDone, RotationAborted or RotationDrilled
	Leave                []string
	// Missed lists the clients that were still using the old version when a drill began to roll back. Each
	// element is a machine ID or, for unidentified clients, an API path.
	Missed []string
}

// MaxNamed limits the number of machines and API paths in a rotation's lists, such as Run.Missed.
const MaxNamed = 1000

// Errors returned by State's methods.
var (
	ErrNone      = errors.New("no rotation is running")
	ErrNarrowing = errors.New("the rotation can no longer be changed: the old version is already refused")
	ErrDrill     = errors.New("a drill is running")
	ErrRotation  = errors.New("a rotation is running")
	ErrTooMany   = fmt.Errorf("at most %d machines and paths can be excluded with --leave", MaxNamed)
	ErrNothing   = errors.New("this plane has no gate token")
	ErrUnsigned  = errors.New("the request requires a signed statement")
	ErrOther     = errors.New("another rotation of this kind is running")
)

// VersionError reports that a signed statement's version is not the next one in sequence.
type VersionError struct{ Has, Next int64 }

func (e *VersionError) Error() string {
	return fmt.Sprintf("the statement has version %d, but the next version is %d: another rotation was started in the meantime", e.Has, e.Next)
}

// Running reports whether a rotation is running.
func (s *State) Running() bool { return s.Run != nil && s.Run.EndedAt.IsZero() }

// Target is the version that machines should hold now.
func (s *State) Target() int64 {
	if !s.Running() {
		return s.Version
	}
	if r := s.Run; r.Back || r.Step == wire.StepWiden {
		return r.From
	}
	return s.Run.To
}

// Moved reports whether a machine on the given version already has the target value. Two versions can qualify:
// aborting a rotation of signed material reissues the old value under a new version number, while machines that
// never switched still report the original number.
//
// A drill must end by itself. On its way back, it waits only for the machines that have presented its value, and so not for
// an unused admission or a machine that an earlier rotation has left.
func (s *State) Moved(version int64) bool {
	if version == s.Target() {
		return true
	}
	goesBack := s.Running() && s.Run.Back
	return goesBack && (s.Run.Drill || !s.Run.ToSigned.IsZero()) && version < s.Run.To
}

// Retiring returns the version that the plane will soon refuse, or 0. The plane
// counts the uses of this version.
func (s *State) Retiring() int64 {
	if !s.Running() {
		if s.Second != 0 && s.Second < s.Version {
			return s.Second
		}
		return 0
	}

	switch r := s.Run; {
	case r.Back:
		return r.To
	case r.Step == wire.StepWiden:
		return 0
	}

	return s.Run.From
}

// Accepts reports whether the plane accepts a value in this state. No other function decides this.
func (s *State) Accepts(version int64, digest secret.Digest) bool {
	if version == 0 || digest.IsZero() {
		return false
	}
	if !s.Running() {
		return (version == s.Version && digest == s.Digest) || (version == s.Second && digest == s.SecondDigest)
	}

	r := s.Run
	narrow := r.Step == wire.StepNarrow
	if version == r.To && digest == r.ToDigest {
		return !narrow || !r.Back
	}
	if version == r.From && digest == r.FromDigest {
		return !narrow || r.Back
	}

	return false
}

// Holding identifies a value on the plane's host by its version and digest.
type Holding struct {
	Version int64
	Digest  secret.Digest
}

// RetiredError reports that a version cannot be used, because it was retired or its number was already assigned
// to a different value.
type RetiredError struct {
	Kind    string
	Version int64
	Other   bool
}

func (e *RetiredError) Error() string {
	if e.Other {
		return fmt.Sprintf("version %d of the %s setting was already used for another value; use a new version number", e.Version, e.Kind)
	}
	return fmt.Sprintf("version %d of the %s setting was retired and is no longer accepted", e.Version, e.Kind)
}

// Adopt reconciles the state with the values found in the plane's files. A primary version above s.High is a
// manual replacement and takes effect immediately. Any other version must already be known to the state. On
// error, the state is unchanged.
func (s *State) Adopt(primary Holding, secondary *Holding, now time.Time) ([]audit.Event, error) {
	if s.Running() && primary.Version > s.High {
		// A person replaced the value by hand, for example after it leaked. This ends the
		// running rotation.
		r := s.Run
		r.EndedAt, r.Outcome = now, wire.RotationAborted
		s.setVersions(primary, nil)
		return []audit.Event{s.event(now, "local:host", "adopt", map[string]string{"version": num(primary.Version)})}, nil
	}

	if s.Running() {
		for _, h := range []*Holding{&primary, secondary} {
			if h == nil {
				continue
			}
			if err := s.known(*h); err != nil {
				return nil, err
			}
		}
		return s.adoptOne(primary, secondary, now)
	}

	if s.Version == 0 { // the plane uses this material for the first time
		s.setVersions(primary, secondary)
		return []audit.Event{s.event(now, "local:host", "adopt", map[string]string{"version": num(primary.Version)})}, nil
	}

	if primary.Version <= s.High {
		if err := s.known(primary); err != nil {
			return nil, err
		}
	}

	if secondary != nil && secondary.Version <= s.High {
		if err := s.known(*secondary); err != nil {
			return nil, err
		}
	}

	before := *s
	s.setVersions(primary, secondary)
	if before.Version == s.Version && before.Second == s.Second {
		return nil, nil
	}

	detail := map[string]string{"version": num(s.Version), "from": num(before.Version)}
	if s.Second != 0 {
		detail["second"] = num(s.Second)
	}

	return []audit.Event{s.event(now, "local:host", "adopt", detail)}, nil
}

// adoptOne ends a running rotation if one of its two values is missing from the plane's host. A value can be missing
// because somebody removed it, or because the store was restored from a backup that was made before the rotation
// ended. Machines that use the missing value then fetch the remaining one.
func (s *State) adoptOne(only Holding, secondary *Holding, now time.Time) ([]audit.Event, error) {
	r := s.Run
	if secondary != nil || (only.Version == r.From && r.ToDigest.IsZero()) {
		return nil, nil
	}

	if r.Step == wire.StepNarrow {
		if only.Version != s.Target() {
			return nil, &RetiredError{s.Kind, only.Version, false}
		}
		return nil, nil // the plane crashed after it erased the other value; the narrow step will record the end
	}

	r.EndedAt, r.Outcome = now, wire.RotationDone
	if only.Version == r.From {
		r.Outcome = wire.RotationAborted
		if r.Drill && r.Back && !r.Aborted {
			r.Outcome = wire.RotationDrilled
		}
	}

	s.setVersions(only, nil)
	return []audit.Event{s.event(now, "local:host", "adopt", map[string]string{"version": num(only.Version)})}, nil
}

func (s *State) setVersions(primary Holding, secondary *Holding) {
	s.Signed = s.signedFor(primary.Version)
	s.Version, s.Digest = primary.Version, primary.Digest
	s.Second, s.SecondDigest = 0, secret.Digest{}
	if secondary != nil && secondary.Version != primary.Version {
		s.Second, s.SecondDigest = secondary.Version, secondary.Digest
	}
	s.High = max(s.High, s.Version, s.Second)
}

// signedFor returns the statement of a version. The result is zero if the state has no such statement.
func (s *State) signedFor(version int64) Signed {
	if version == s.Version {
		return s.Signed
	}
	if r := s.Run; r != nil && version == r.To {
		return r.ToSigned
	} else if r != nil && version == r.From {
		return r.FromSigned
	}
	return Signed{}
}

// Given returns the signed statement for the version that machines should hold now.
func (s *State) Given() Signed { return s.signedFor(s.Target()) }

// known returns an error unless the version is in use and has this value.
func (s *State) known(h Holding) error {
	live := []Holding{{s.Version, s.Digest}, {s.Second, s.SecondDigest}}
	if s.Running() {
		live = []Holding{{s.Run.From, s.Run.FromDigest}, {s.Run.To, s.Run.ToDigest}}
	}

	for _, l := range live {
		switch {
		case l.Version != h.Version || l.Version == 0:
		case l.Digest.IsZero() || l.Digest == h.Digest: // a zero digest means that the new value has not been recorded yet
			return nil
		default:
			return &RetiredError{s.Kind, h.Version, true}
		}
	}

	return &RetiredError{s.Kind, h.Version, false}
}

// Skip ensures that the next version is higher than the one a machine has reported. After a restore from a
// backup, machines can be ahead of the store, and they would refuse a lower version.
func (s *State) Skip(reported int64) { s.High = max(s.High, reported) }

// Begin is a request to start a rotation.
type Begin struct {
	By       string
	Drill    bool
	Duration time.Duration // for a drill: how long to run before rolling back
	// Signing is the new value with its signature. It is nil for the gate token.
	Signing *Signing
}

// Start starts a rotation, or joins the running one.
func (s *State) Start(b Begin, now time.Time) ([]audit.Event, error) {
	if s.Running() {
		switch {
		case s.Run.Drill && !b.Drill:
			return nil, ErrDrill
		case !s.Run.Drill && b.Drill:
			return nil, ErrRotation
		case b.Signing != nil && (s.Run.Back || (b.Signing.Signed != s.Run.ToSigned && b.Signing.Digest != s.Run.ToDigest)):
			return nil, ErrOther
		}
		return nil, nil
	}

	if s.Version == 0 {
		return nil, ErrNothing
	}
	if b.Signing != nil && b.Signing.Version != s.High+1 {
		return nil, &VersionError{b.Signing.Version, s.High + 1}
	}

	r := &Run{From: s.Version, FromDigest: s.Digest, FromSigned: s.Signed, Step: wire.StepWiden, Drill: b.Drill, By: b.By, StartedAt: now, StepAt: now}
	switch {
	case b.Drill && s.Second != 0:
		return nil, ErrRotation // a manual rotation is running
	case b.Drill:
		r.To = s.High + 1
		r.Until = now.Add(b.Duration)
	case s.Second > s.Version:
		r.To, r.ToDigest = s.Second, s.SecondDigest
	case s.Second != 0: // finish a manual rotation
		r.From, r.FromDigest, r.To, r.ToDigest = s.Second, s.SecondDigest, s.Version, s.Digest
	default:
		r.To = s.High + 1
	}

	if b.Signing != nil {
		r.ToSigned = b.Signing.Signed
	}

	s.Run, s.High = r, max(s.High, r.To)
	detail := map[string]string{"from": num(r.From), "to": num(r.To)}
	if r.Drill {
		detail["drill"] = "true"
	}

	return []audit.Event{s.event(now, b.By, "start", detail)}, nil
}

// Made records the digest of the new value.
func (s *State) Made(h Holding) error {
	if !s.Running() || s.Run.To != h.Version {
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
func (s *State) Abort(by string, again *Signing, now time.Time) ([]audit.Event, error) {
	switch {
	case !s.Running():
		return nil, ErrNone
	case s.Run.Back:
		return nil, nil
	case s.Run.Step == wire.StepNarrow:
		return nil, ErrNarrowing
	}

	if r := s.Run; !r.ToSigned.IsZero() && r.Step != wire.StepWiden {
		switch {
		case again == nil:
			return nil, ErrUnsigned
		case again.Version != s.High+1:
			return nil, &VersionError{again.Version, s.High + 1}
		case again.Digest != r.FromDigest:
			return nil, ErrOther
		}
		r.From, r.FromSigned, s.High = again.Version, again.Signed, again.Version
	}

	s.Run.Aborted = true
	return s.turn(by, nil, now), nil
}

func (s *State) turn(by string, missed []string, now time.Time) []audit.Event {
	r := s.Run
	fresh := r.Step == wire.StepWiden
	r.Back, r.Step, r.StepAt, r.Missed = true, wire.StepRoll, now, missed
	if fresh {
		// The roll step has not begun, so no machine has the new value yet.
		r.Step = wire.StepNarrow
	}

	detail := map[string]string{"to": num(r.From)}
	if len(missed) > 0 {
		detail["missed"] = strconv.Itoa(len(missed))
	}

	return []audit.Event{s.event(now, by, "back", detail)}
}

// Leave excludes the given machines and API paths from the rotation, so that it can retire the old value
// without waiting for them.
func (s *State) Leave(by string, names []string, now time.Time) ([]audit.Event, error) {
	if !s.Running() {
		return nil, ErrNone
	}

	r := s.Run
	var added []string
	for _, n := range names {
		if !slices.Contains(r.Leave, n) && !slices.Contains(added, n) {
			added = append(added, n)
		}
	}

	if len(added) == 0 {
		return nil, nil
	}
	if r.Step == wire.StepNarrow {
		return nil, ErrNarrowing
	}
	if len(r.Leave)+len(added) > MaxNamed {
		return nil, ErrTooMany
	}

	r.Leave = append(slices.Clone(r.Leave), added...)
	ev := make([]audit.Event, 0, len(added))
	for _, n := range added {
		ev = append(ev, s.event(now, by, "leave", map[string]string{"left": n}))
	}

	return ev, nil
}

// Left reports whether this machine or path was excluded with Leave. The replacement of a revived gate token waits
// for no path, because the unknown callers there are thieves, or machines that the restore has lost.
func (s *State) Left(who string) bool {
	if s.Kind == wire.MaterialGate && strings.HasPrefix(who, "/") && s.Revived() {
		return true
	}
	return slices.Contains(s.Excluded(), who)
}

// Excluded returns the machines and paths that were named with Leave.
func (s *State) Excluded() []string {
	if !s.Running() {
		return nil
	}
	return s.Run.Leave
}

// Facts holds the observations from which Advance decides whether a rotation can move to its next step.
type Facts struct {
	Ready  bool      // every live replica accepts both values
	Behind int       // machines not yet on the target version, apart from excluded ones
	Last   time.Time // when the retiring value was last used, if ever; ignores excluded machines and paths
	Since  time.Time // when the store began tracking uses; earlier uses are unknown
	Flat   time.Duration
	Missed []string // machines and API paths that still use the old value; at most MaxNamed
	Proved bool     // every live replica has verified that it refuses the retired value
	Erased bool     // no live replica has the retired value on its host
	Late   []string // replicas that hold up the current step; empty if there is only one replica
}

// Quiet returns the time since which the retiring value is known to have been unused.
func (s *State) Quiet(f Facts) time.Time {
	at := f.Since
	for _, t := range []time.Time{f.Last, s.Run.StepAt} {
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
	if r.Drill && !r.Back && r.Step != wire.StepNarrow && !now.Before(r.Until) {
		return s.turn("plane", f.Missed, now), true
	}

	switch r.Step {
	case wire.StepWiden:
		if f.Ready && !r.ToDigest.IsZero() {
			return s.step(wire.StepRoll, now), true
		}
	case wire.StepRoll:
		if f.Behind == 0 {
			return s.step(wire.StepProve, now), true
		}
	case wire.StepProve:
		switch {
		case f.Behind > 0:
			return s.step(wire.StepRoll, now), true
		case now.Sub(s.Quiet(f)) <= f.Flat:
		case r.Drill && !r.Back:
			return s.turn("plane", nil, now), true
		default:
			return s.step(wire.StepNarrow, now), true
		}
	case wire.StepNarrow:
		switch {
		case r.ProvedAt.IsZero() && f.Proved:
			r.ProvedAt = now
			return []audit.Event{s.event(now, "plane", "proved", map[string]string{"retired": num(s.Retiring())})}, true
		case !r.ProvedAt.IsZero() && f.Erased:
			return s.end(now), true
		}
	}

	return nil, false
}

func (s *State) step(to string, now time.Time) []audit.Event {
	s.Run.Step, s.Run.StepAt = to, now
	return []audit.Event{s.event(now, "plane", to, map[string]string{"to": num(s.Target())})}
}

func (s *State) end(now time.Time) []audit.Event {
	r := s.Run
	retired := s.Retiring()
	s.Version, s.Digest, s.Signed = r.To, r.ToDigest, r.ToSigned

	r.Outcome = wire.RotationDone
	if r.Back {
		s.Version, s.Digest, s.Signed = r.From, r.FromDigest, r.FromSigned
		r.Outcome = wire.RotationAborted
		if r.Drill && !r.Aborted {
			r.Outcome = wire.RotationDrilled
		}
	}

	s.Second, s.SecondDigest = 0, secret.Digest{}
	r.EndedAt = now
	s.reconcileUndone()
	return []audit.Event{s.event(now, "plane", r.Outcome, map[string]string{"version": num(s.Version), "retired": num(retired)})}
}

func (s *State) event(now time.Time, by, what string, detail map[string]string) audit.Event {
	if detail["version"] != "" && s.Kind != wire.MaterialGate { // a URL or root is no secret, and State.Replay needs it
		detail["digest"] = s.Digest.Hex()
	}
	return audit.Event{At: now, Actor: by, Action: "rotation." + what, Subject: "material:" + s.Kind, Detail: detail}
}

func num(n int64) string { return strconv.FormatInt(n, 10) }

// Clone returns a deep copy.
func (s *State) Clone() State {
	c := *s
	if s.Run != nil {
		r := *s.Run
		r.Leave, r.Missed = slices.Clone(r.Leave), slices.Clone(r.Missed)
		c.Run = &r
	}

	if s.Undone != nil {
		u := *s.Undone
		u.Live, u.Retired = slices.Clone(u.Live), slices.Clone(u.Retired)
		c.Undone = &u
	}

	return c
}
