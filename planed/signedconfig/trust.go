package signedconfig

import (
	"context"
	"crypto/sha256"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"fleet.example/fleet/core/protocol/cahint"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/ca"
	"fleet.example/fleet/planed/datadir"
	"fleet.example/fleet/planed/rotation"
)

// Authority is the plane's certificate authority.
type Authority interface {
	Current() *ca.Authority
	// RetireRoots stops trusting the given roots and reloads the CA files.
	RetireRoots(roots []*x509.Certificate) error
}

// Trust holds the plane's trust roots. It implements rotation.SharedSetting.
type Trust struct {
	Dir       string
	Store     StateReader
	Authority Authority
	// CheckURLs checks that a signed statement lists all of the plane's URLs.
	CheckURLs func(*wire.MaterialStatement) error
	Now       func() time.Time

	target          atomic.Pointer[Target]
	digestByVersion atomic.Pointer[map[int64]secret.Digest]
	retiredRoots    []*x509.Certificate // the roots that were last passed to Authority.RetireRoots
}

var _ rotation.SharedSetting = (*Trust)(nil)

// systemRoots is the digest of the value wire.SystemRoots.
var systemRoots = digest(wire.SystemRoots)

// usesSystemRoots reports whether the system's roots are in use. During a rotation, this refers to the old value.
func usesSystemRoots(s rotation.State) bool {
	if s.Running() {
		return s.Run.FromDigest == systemRoots
	}
	return s.Digest == systemRoots
}

// VersionTrustsPlaneRoot reports whether a machine with this version of the roots is known to trust the plane's own root.
func VersionTrustsPlaneRoot(s rotation.State, version int64) bool {
	st, _, err := ParseStatement(wire.MaterialTrust, s.TargetStatement())
	return err == nil && st.Version == version && st.RootsPEM != wire.SystemRoots
}

// hasRootForDigest reports whether the plane can use the value with this digest.
func (t *Trust) hasRootForDigest(d secret.Digest) bool {
	return d == systemRoots || t.findRoot(d) != nil
}

// Target is the version of the roots that machines should hold.
func (t *Trust) Target() *Target { return t.target.Load() }

// rootOf returns the root certificate in a statement, which must contain exactly one.
func rootOf(st *wire.MaterialStatement) (*x509.Certificate, error) {
	block, rest := pem.Decode([]byte(st.RootsPEM))
	if block == nil {
		return nil, errors.New("cannot use the signed statement: it contains no root certificate")
	}

	if more, _ := pem.Decode(rest); more != nil {
		return nil, errors.New("cannot use the signed statement: it contains more than one root certificate")
	}

	c, err := x509.ParseCertificate(block.Bytes)
	if err != nil || !c.IsCA {
		return nil, errors.New("cannot use the signed statement: its root certificate is not a CA certificate")
	}

	return c, nil
}

func rootDigest(c *x509.Certificate) secret.Digest { return sha256.Sum256(c.Raw) }

// findRoot returns the root with this digest, or nil if the authority does not have it.
func (t *Trust) findRoot(d secret.Digest) *x509.Certificate {
	a := t.Authority.Current()
	for _, c := range append([]*x509.Certificate{a.Root}, a.ExtraRoots...) {
		if rootDigest(c) == d {
			return c
		}
	}
	return nil
}

// ReadLocalValues implements rotation.SharedSetting. It returns the roots that the certificate authority has
// already read from its files.
func (t *Trust) ReadLocalValues() (primary rotation.VersionDigest, secondary *rotation.VersionDigest, hold func(), err error) {
	s, err := t.Store.RotationState(context.Background(), wire.MaterialTrust)
	if err != nil {
		return primary, nil, nil, err
	}
	value := rootDigest(t.Authority.Current().Root)
	if usesSystemRoots(s) {
		value = systemRoots
	}
	primary, secondary = primaryAndSecondary(s, value, t.hasRootForDigest)
	return primary, secondary, func() {}, nil
}

// PrepareVersion implements rotation.SharedSetting. It returns the version and digest of the new root in the rotation's signed
// statement. It does not create the root; "planed ca new-root" must already have done that.
func (t *Trust) PrepareVersion(version int64) (rotation.VersionDigest, error) {
	h, err := signedNewValue(t.Store, wire.MaterialTrust, version)
	if err == nil && !t.hasRootForDigest(h.Digest) {
		return h, errors.New("the new root in the signed statement is no longer on the plane's host; run planed ca new-root to create one")
	}
	return h, err
}

// ActivateVersions implements rotation.SharedSetting. In the narrow step, the plane stops trusting the retired
// root.
func (t *Trust) ActivateVersions(s rotation.State) (versions []int64) {
	living := []rotation.VersionDigest{{Version: s.CurrentVersion, Digest: s.Digest}}
	if s.Running() {
		living = []rotation.VersionDigest{{Version: s.Run.FromVersion, Digest: s.Run.FromDigest}, {Version: s.Run.ToVersion, Digest: s.Run.ToDigest}}
	}

	known := map[int64]secret.Digest{}
	var retired []*x509.Certificate
	for _, h := range living {
		known[h.Version] = h.Digest
		switch {
		case !t.hasRootForDigest(h.Digest):
		case s.Accepts(h.Version, h.Digest):
			versions = append(versions, h.Version)
		case s.Running() && s.Run.Step == wire.StepNarrow && isBetweenPrivateRoots(s):
			retired = append(retired, t.findRoot(h.Digest))
		}
	}

	t.digestByVersion.Store(&known)
	t.target.Store(targetOf(s))
	if !slices.EqualFunc(retired, t.retiredRoots, (*x509.Certificate).Equal) {
		if err := t.Authority.RetireRoots(retired); err != nil {
			return nil // the retired roots are still trusted, so VerifyRefused will fail and the engine will report this
		}
		t.retiredRoots = retired
	}

	return versions
}

func isBetweenPrivateRoots(s rotation.State) bool {
	return s.Run.FromDigest != systemRoots && s.Run.ToDigest != systemRoots
}

func (t *Trust) digestOfVersion(version int64) secret.Digest {
	if m := t.digestByVersion.Load(); m != nil {
		return (*m)[version]
	}
	return secret.Digest{}
}

// ClientLacksTargetRoot reports whether a client that trusts these roots (wire.HeaderRoots) is missing the root that machines
// should hold. It is false if the client or the machines use the system's roots.
func (t *Trust) ClientLacksTargetRoot(roots string) bool {
	if roots == "" {
		return false
	}
	target := t.findRoot(t.digestOfVersion(t.Target().Version))
	return target != nil && !slices.Contains(strings.Fields(roots), cahint.ALPNForKeyID(target.SubjectKeyId))
}

// VerifyRefused checks that the plane's server and machine certificates verify against the remaining root alone, as
// they must after the rotation. It also checks that the retired root is no longer trusted.
func (t *Trust) VerifyRefused(_ context.Context, retired int64) error {
	a := t.Authority.Current()
	target := t.digestOfVersion(t.target.Load().Version)
	if target == systemRoots {
		return nil // only a machine can tell what its system trusts, and each has tested that
	}

	kept := t.findRoot(target)
	if kept == nil {
		return errors.New("the new root is missing")
	}

	if err := a.SelfTest(t.Now(), kept); err != nil {
		return fmt.Errorf("cannot verify certificates against the new root alone: %w", err)
	}
	if old := t.findRoot(t.digestOfVersion(retired)); old != nil && slices.ContainsFunc(a.TrustedRoots(), old.Equal) {
		return fmt.Errorf("%s is still trusted", ca.Pin(old))
	}

	return nil
}

// EraseAllExcept makes the root of the given version the only root of the plane.
func (t *Trust) EraseAllExcept(keep int64) error {
	next, err := datadir.NextRoot(t.Dir)
	switch {
	case err != nil || next == nil:
	case rootDigest(next) == t.digestOfVersion(keep):
		err = datadir.SwitchToNextRoot(t.Dir)
	default:
		err = datadir.DropNextRoot(t.Dir)
	}
	if err != nil {
		return fmt.Errorf("cannot install the root: %w", err)
	}

	return t.Authority.RetireRoots(t.retiredRoots)
}

// HoldsOnlyVersion reports whether the CA's only root is the one with the given version.
func (t *Trust) HoldsOnlyVersion(version int64) bool {
	next, err := datadir.NextRoot(t.Dir)
	value := t.digestOfVersion(version)
	if err != nil || next != nil {
		return false
	}
	return value == systemRoots || value == rootDigest(t.Authority.Current().Root)
}

// RootPEMInUse returns the plane's root as PEM, or wire.SystemRoots if machines were moved to those.
func (t *Trust) RootPEMInUse(s rotation.State) string {
	if usesSystemRoots(s) {
		return wire.SystemRoots
	}
	return string(ca.EncodeCert(t.Authority.Current().Root))
}

// CheckRotation returns an error if a rotation from the state s to the roots in the statement could not succeed.
func (t *Trust) CheckRotation(s rotation.State, st *wire.MaterialStatement) error {
	if st.RootsPEM == wire.SystemRoots {
		if usesSystemRoots(s) {
			return errors.New("the machines already trust the system's roots")
		}
		return t.CheckURLs(st)
	}

	root, err := rootOf(st)
	if err != nil {
		return err
	}

	a := t.Authority.Current()
	if root.Equal(a.Root) && usesSystemRoots(s) {
		return t.CheckURLs(st)
	}
	if root.Equal(a.Root) {
		return errors.New("the plane already uses this root")
	}

	next, err := datadir.NextRoot(t.Dir)
	if err != nil {
		return err
	}
	if next == nil || !next.Equal(root) || !slices.ContainsFunc(a.ExtraRoots, root.Equal) {
		return fmt.Errorf("the plane does not present a certificate issued by the root %s; run planed ca new-root on the plane's host, then send SIGHUP to the plane", ca.Pin(root))
	}

	return t.CheckURLs(st)
}
