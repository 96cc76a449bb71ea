package rotation

import (
	"fmt"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/audit"
)

// VersionDigest identifies a value on the plane's host by its version and digest.
type VersionDigest struct {
	Version int64
	Digest  secret.Digest
}

// RetiredError reports that a version cannot be used, because it was retired or its number was already assigned
// to a different value.
type RetiredError struct {
	Kind          string
	Version       int64
	VersionReused bool
}

func (e *RetiredError) Error() string {
	if e.VersionReused {
		return fmt.Sprintf("version %d of the %s setting was already used for another value; use a new version number", e.Version, e.Kind)
	}
	return fmt.Sprintf("version %d of the %s setting was retired and is no longer accepted", e.Version, e.Kind)
}

// AdoptLocalValues reconciles the state with the values found in the plane's files. A primary version above s.HighestVersion is a
// manual replacement and takes effect immediately. Any other version must already be known to the state. On
// error, the state is unchanged.
func (s *State) AdoptLocalValues(primary VersionDigest, secondary *VersionDigest, now time.Time) ([]audit.Event, error) {
	if s.Running() && primary.Version > s.HighestVersion {
		// A person replaced the value by hand, for example after it leaked. This ends the
		// running rotation.
		r := s.Run
		r.EndedAt, r.Outcome = now, wire.RotationAborted
		s.setVersions(primary, nil)
		return []audit.Event{s.auditEvent(now, "local:host", "adopt", map[string]string{"version": formatInt(primary.Version)})}, nil
	}

	if s.Running() {
		for _, h := range []*VersionDigest{&primary, secondary} {
			if h == nil {
				continue
			}
			if err := s.checkVersionInUse(*h); err != nil {
				return nil, err
			}
		}
		return s.endRunIfValueMissing(primary, secondary, now)
	}

	if s.CurrentVersion == 0 { // the plane uses this material for the first time
		s.setVersions(primary, secondary)
		return []audit.Event{s.auditEvent(now, "local:host", "adopt", map[string]string{"version": formatInt(primary.Version)})}, nil
	}

	if primary.Version <= s.HighestVersion {
		if err := s.checkVersionInUse(primary); err != nil {
			return nil, err
		}
	}

	if secondary != nil && secondary.Version <= s.HighestVersion {
		if err := s.checkVersionInUse(*secondary); err != nil {
			return nil, err
		}
	}

	before := *s
	s.setVersions(primary, secondary)
	if before.CurrentVersion == s.CurrentVersion && before.SecondaryVersion == s.SecondaryVersion {
		return nil, nil
	}

	detail := map[string]string{"version": formatInt(s.CurrentVersion), "from": formatInt(before.CurrentVersion)}
	if s.SecondaryVersion != 0 {
		detail["second"] = formatInt(s.SecondaryVersion)
	}

	return []audit.Event{s.auditEvent(now, "local:host", "adopt", detail)}, nil
}

// endRunIfValueMissing ends a running rotation if one of its two values is missing from the plane's host. A value can be missing
// because a user removed it, or because the store was restored from a backup that was made before the rotation
// ended. Machines that use the missing value then fetch the remaining one.
func (s *State) endRunIfValueMissing(only VersionDigest, secondary *VersionDigest, now time.Time) ([]audit.Event, error) {
	r := s.Run
	awaitsNewValue := only.Version == r.FromVersion && r.ToDigest.IsZero()
	if secondary != nil || awaitsNewValue {
		return nil, nil
	}

	if r.Step == wire.StepNarrow {
		if only.Version != s.TargetVersion() {
			return nil, &RetiredError{s.Kind, only.Version, false}
		}
		return nil, nil // the plane crashed after it erased the other value; the narrow step will record the end
	}

	r.EndedAt, r.Outcome = now, wire.RotationDone
	if only.Version == r.FromVersion {
		r.Outcome = wire.RotationAborted
		if r.Drill && r.RollingBack && !r.Aborted {
			r.Outcome = wire.RotationDrilled
		}
	}

	s.setVersions(only, nil)
	return []audit.Event{s.auditEvent(now, "local:host", "adopt", map[string]string{"version": formatInt(only.Version)})}, nil
}

func (s *State) setVersions(primary VersionDigest, secondary *VersionDigest) {
	s.CurrentStatement = s.statementForVersion(primary.Version)
	s.CurrentVersion, s.Digest = primary.Version, primary.Digest
	s.SecondaryVersion, s.SecondaryDigest = 0, secret.Digest{}
	if secondary != nil && secondary.Version != primary.Version {
		s.SecondaryVersion, s.SecondaryDigest = secondary.Version, secondary.Digest
	}
	s.HighestVersion = max(s.HighestVersion, s.CurrentVersion, s.SecondaryVersion)
}

// checkVersionInUse returns an error unless the version is in use and has this value.
func (s *State) checkVersionInUse(h VersionDigest) error {
	live := []VersionDigest{{s.CurrentVersion, s.Digest}, {s.SecondaryVersion, s.SecondaryDigest}}
	if s.Running() {
		live = []VersionDigest{{s.Run.FromVersion, s.Run.FromDigest}, {s.Run.ToVersion, s.Run.ToDigest}}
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
