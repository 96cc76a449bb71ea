// Package signedconfig distributes the two shared settings that a user signs: the URL of the plane, and the
// trust roots for its certificate. Machines accept them only because of the signature. The package
// therefore returns signed statements unchanged and creates none. It also checks them, so that a
// user sees a mistake early.
//
// Package rotation explains why a rotation is safe. These points are specific to
// signed settings:
//
//   - The values are kept in two places: in the store as statements, and in the data directory
//     (plane.json and the certificate files). The rotation in the store decides which version is valid.
//     The data directory changes last, in EraseAllExcept, by one rename of plane.json. After a crash before the
//     rename, EraseAllExcept runs again. After a crash that follows the rename, EraseAllExcept has nothing left to do.
//   - A machine reports which versions it uses. It reports a new version only after it
//     has reached the plane with the new value. Narrowing depends on these reports, so it
//     never locks out a machine that could not reach the plane with the new value.
//   - The plane refuses check-ins at a retired URL, as it does for a retired gate
//     token. A machine that still uses this URL can fetch the statement there with
//     its credential. If there is no statement to fetch, no URL is refused.
//   - A retired root is no longer trusted for machine certificates. The plane still
//     presents the certificate that this root issued for the intermediate's key,
//     along with the one that the new root issued. Machines that slept and trust only the old root can
//     therefore still connect. This certificate has no other effect.
//   - The trust roots can be those of the machines' operating systems. This value exists only in the store. The
//     plane's own root stays trusted meanwhile, because it verifies the certificates of machines.
//
// The package must not depend on HTTP.
package signedconfig

import (
	"context"
	"crypto/sha256"
	"fmt"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/rotation"
)

// StateReader reads the state of a rotation.
type StateReader interface {
	RotationState(ctx context.Context, kind string) (rotation.State, error)
}

// Target describes the version of one material that machines should hold at present.
type Target struct {
	Version             int64
	Statement           rotation.SignedStatement // the statement to fetch, or zero if there is none
	IsRotating          bool                     // a rotation is running
	RetiresOtherVersion bool                     // a rotation is phasing out another version
	RollingBackVersion  int64                    // during a rollback, machines on versions below this one need no update
}

// VersionToFetch returns the version that a machine should fetch. ok is false if the machine
// has it, or if there is no statement to fetch.
func (t *Target) VersionToFetch(has int64) (version int64, ok bool) {
	if t == nil || t.Statement.IsZero() || t.Version == has {
		return 0, false
	}
	return t.Version, true
}

// CheckInVersions returns the values for machine.CheckIn.RotationTargets and RollingBackVersions: the target version, and
// the lowest version that the rotation is phasing out. Both are 0 if no version is being phased out.
func (t *Target) CheckInVersions() (wanted, rollingBack int64) {
	if t == nil || !t.RetiresOtherVersion {
		return 0, 0
	}
	return t.Version, t.RollingBackVersion
}

func targetOf(s rotation.State) *Target {
	n := &Target{Version: s.TargetVersion(), Statement: s.TargetStatement(), IsRotating: s.Running(), RetiresOtherVersion: s.RetiringVersion() != 0}
	if s.Running() && s.Run.RollingBack {
		n.RollingBackVersion = s.Run.ToVersion
	}
	return n
}

func digest(value string) secret.Digest { return sha256.Sum256([]byte(value)) }

// ParseStatement parses a signed statement. It returns an error if the statement is for another kind of
// material. It does not verify the signature.
func ParseStatement(kind string, s rotation.SignedStatement) (*wire.MaterialStatement, rotation.SignedValue, error) {
	st, err := wire.ParseStatement([]byte(s.Statement))
	switch {
	case err != nil:
		return nil, rotation.SignedValue{}, fmt.Errorf("cannot use the signed statement: %w", err)
	case st.Kind != kind:
		return nil, rotation.SignedValue{}, fmt.Errorf("cannot use the signed statement: it is for the %s setting", st.Kind)
	}

	d, err := digestOf(st)
	if err != nil {
		return nil, rotation.SignedValue{}, err
	}

	return st, rotation.SignedValue{SignedStatement: s, Version: st.Version, Digest: d}, nil
}

func digestOf(st *wire.MaterialStatement) (secret.Digest, error) {
	if st.Kind == wire.MaterialURL {
		return digest(st.NewURL), nil
	}
	if st.RootsPEM == wire.SystemRoots {
		return systemRoots, nil
	}
	root, err := rootOf(st)
	if err != nil {
		return secret.Digest{}, err
	}
	return rootDigest(root), nil
}

// primaryAndSecondary returns the primary and secondary values in the plane's data directory, with the version numbers that
// s assigns to them. "value" is the digest of the active value. "has" reports whether the value with a given
// digest is available locally.
func primaryAndSecondary(
	s rotation.State, value secret.Digest, has func(secret.Digest) bool,
) (primary rotation.VersionDigest, secondary *rotation.VersionDigest) {
	known := func(d secret.Digest) int64 {
		if r := s.Run; s.Running() && d == r.FromDigest {
			return r.FromVersion
		} else if s.Running() && d == r.ToDigest {
			return r.ToVersion
		}
		if d == s.Digest && s.CurrentVersion > 0 {
			return s.CurrentVersion
		}
		return s.HighestVersion + 1 // an unknown value (the initial one, or a manual change) gets a new version
	}

	primary = rotation.VersionDigest{Version: known(value), Digest: value}
	if !s.Running() {
		return primary, nil
	}

	for _, h := range []rotation.VersionDigest{{Version: s.Run.FromVersion, Digest: s.Run.FromDigest}, {Version: s.Run.ToVersion, Digest: s.Run.ToDigest}} {
		if h.Version != primary.Version && !h.Digest.IsZero() && has(h.Digest) {
			return primary, &h
		}
	}

	return primary, nil
}
