package credential

import (
	"context"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

// This file updates the plane URL and the trust roots that a machine uses.
//
// Invariant: plane.json always holds a configuration that either came from an install or has been shown to
// work. Only a statement that was signed by one of this machine's signers can change it.
//
// The plane distributes signed statements: a new URL, or new trust roots. The
// machine does not trust the plane here. It accepts a statement if all of these are
// true:
//
//   - It was signed, in the namespace wire.NamespaceMaterial, by a key in the `signers` file. An install writes
//     this file, and the plane cannot change it. The file is read again each time, so a removed key is no
//     longer accepted.
//   - It names the URL that this machine uses now, which proves that it is meant for this plane. As an
//     exception, a machine installed after the change accepts a statement whose URL or roots it already uses.
//     A machine also accepts new roots that were signed for its previous URL while it still used that URL.
//   - Its version is higher than the one that plane.json records for this kind of statement, so that an old
//     statement cannot be replayed.
//
// The change has four steps:
//
//  1. The statement is written to plane.next, synced and read back. The file holds
//     the signed bytes, and the statement is verified again whenever it is read.
//     After a crash, plane.next is missing or complete, and plane.json is unchanged.
//  2. The new configuration is tried once, over a separate connection. The plane
//     there must recognize this machine's credential. Check-ins still use the old
//     configuration.
//  3. If the trial fails, plane.next is removed and nothing has changed. If the plane still
//     distributes the statement, the machine fetches and tries it again, less and less often.
//  4. If the trial succeeds, plane.json is copied to plane.previous and then replaced
//     with one rename. A crash before the rename leaves the old configuration, and
//     the next start repeats the trial. A crash after it leaves the new
//     configuration. plane.next is then no longer newer than plane.json, so it is
//     removed.
//
// If the current plane does not answer, the machine asks the plane in plane.previous for newer statements, and
// for nothing else. A person can therefore undo the change even after the new URL has stopped working. A server
// at the old URL can only distribute signed statements. If the previous plane distributes a third root, it was restored from
// a backup, and it stays in plane.previous. The same backup can then be restored again, until the original time limit.
//
// Unless the machine uses mutual TLS, it presents its bearer token to the previous plane. This is risky in two
// cases. If the machine trusts the system's roots, the old domain may change hands, and its new owner can get a
// trusted certificate. If the roots were replaced, the key of the old root may have leaked. In both cases, the machine
// therefore stops asking the previous plane once previousPlaneTrustWindow has passed since the change.

// Names of files in the data directory.
const (
	SignersFile       = agentpath.SignersFile
	nextPlaneFile     = "plane.next"
	PreviousPlaneFile = "plane.previous"
)

// previousPlaneTrustWindow limits how long a machine still presents its bearer token to the previous plane after the plane's
// URL or roots have changed. The limit applies only if the previous configuration trusted the system's roots, or if
// its roots differ from the current ones.
const previousPlaneTrustWindow = 30 * 24 * time.Hour

// PlaneTester tests a proposed plane configuration p. It returns an error unless the plane at that URL recognizes this
// machine. m is the signed statement that proposes p.
type PlaneTester func(ctx context.Context, p PlaneConfig, m *wire.Material) error

// signedKinds are the kinds of material that a person signs, in the order in which they are applied. Roots come
// first, because a new URL may need them.
var signedKinds = []string{wire.MaterialTrust, wire.MaterialURL}

// StatementVersion returns the last applied statement version for the given kind, or 0 if none was applied.
func (p *PlaneConfig) StatementVersion(kind string) int64 {
	if kind == wire.MaterialURL {
		return p.URLVersion
	}
	return p.TrustVersion
}

// alreadyReflects reports whether p already contains the URL or root certificates of the statement st. It ignores extra
// roots in p, such as retired ones that an install stored. Applying st removes the extra roots.
func (p *PlaneConfig) alreadyReflects(st *wire.MaterialStatement) bool {
	if st.Kind == wire.MaterialURL {
		return st.NewURL == canonicalURL(p.URL)
	}
	if st.RootsPEM == wire.SystemRoots {
		return false // any plane can have a public certificate, so this value identifies none
	}
	return strings.Contains(p.RootsPEM, st.RootsPEM)
}

// statementAttempts tracks the attempts to apply signed statements. It is guarded by Store.mu.
type statementAttempts struct {
	failuresByKind     map[string]int // consecutive failed attempts, by statement kind
	skipsLeftByKind    map[string]int // check-ins to wait before the next attempt, by statement kind
	lastRejection      string         // why the last statement was not accepted
	stagedFileMayExist bool           // plane.next may exist
}

// maxFailures caps the exponential backoff, so that a failed statement is retried after at most 63 check-ins.
const maxFailures = 6

// These errors reject a signed statement before its URL or roots are tested.
var (
	errNoSigners          = errors.New("cannot accept signed statements: this machine has no signers")
	errOtherPlane         = errors.New("the statement is for another plane")
	errMalformedSignature = errors.New("its signature is malformed")
	errStatementNotNewer  = errors.New("the statement is not newer than this machine's configuration")
)

// verifiedConfigFrom verifies the statement m and returns p with the URL or roots from m.
func (s *Store) verifiedConfigFrom(p PlaneConfig, m *wire.Material) (PlaneConfig, error) {
	keys, err := s.fs.Read(SignersFile)
	if errors.Is(err, fs.ErrNotExist) {
		return p, errNoSigners
	}
	if err != nil {
		return p, fmt.Errorf("cannot read the signers: %w", err)
	}

	listed, _, err := signerfile.Parse(keys)
	if err != nil {
		return p, fmt.Errorf("cannot read the signers: %w", err)
	}

	signers, err := signerfile.ParsePublicKeys(signerfile.OfKind(listed, wire.SignerFull))
	if err != nil {
		return p, fmt.Errorf("cannot read the signers: %w", err)
	}
	if len(signers) == 0 {
		return p, errNoSigners
	}
	if len(m.Value) > wire.MaxStatement || len(m.Signature) > wire.MaxStatement {
		return p, errors.New("the statement is too long")
	}

	switch _, err := artifact.Signers(signers).VerifyInNamespace(wire.NamespaceMaterial, []byte(m.Value), []byte(m.Signature)); {
	case errors.Is(err, artifact.ErrUntrusted), errors.Is(err, artifact.ErrSignature):
		return p, err
	case err != nil:
		return p, errMalformedSignature // do not return err: it can contain text that the plane chose
	}

	st, err := wire.ParseStatement([]byte(m.Value))
	switch {
	case err != nil:
		return p, err
	case st.Kind != m.Kind || st.Version != m.Version:
		return p, errors.New("the statement does not match the requested kind or version")
	case !slices.Contains(st.PlaneURLs, canonicalURL(p.URL)) && !p.alreadyReflects(st) && !s.isMissedRootsStatement(p, st):
		return p, errOtherPlane
	case st.Version <= p.StatementVersion(st.Kind):
		return p, errStatementNotNewer
	}

	if st.Kind == wire.MaterialURL {
		p.URL, p.URLVersion = st.NewURL, st.Version
	} else {
		if err := checkRoots(st.RootsPEM); err != nil {
			return p, err
		}
		p.RootsPEM, p.TrustVersion = st.RootsPEM, st.Version
	}

	return p, nil
}

// canonicalURL returns a URL in the form that statements use.
func canonicalURL(url string) string {
	if u, err := wire.NormalizePlaneURL(url); err == nil {
		return u
	}
	return url
}

// checkRoots returns an error unless every certificate in the text is a CA certificate.
func checkRoots(text string) error {
	for rest := []byte(text); ; {
		var block *pem.Block
		if block, rest = pem.Decode(rest); block == nil {
			return nil
		}
		c, err := x509.ParseCertificate(block.Bytes)
		if err != nil || !c.IsCA {
			return errors.New("its roots are not CA certificates")
		}
	}
}

// ApplyWantedStatement applies a newer statement after an accepted check-in. `want` maps each kind of material to the
// version that the plane wants this machine to use. `moved` reports whether plane.json changed.
func (s *Store) ApplyWantedStatement(ctx context.Context, f MaterialFetcher, c Credential, want map[string]int64, try PlaneTester) (moved bool, err error) {
	if moved, err = s.resumeStagedStatement(ctx, try); moved || err != nil {
		return moved, err
	}

	skipped := false
	for _, kind := range signedKinds {
		p, _ := s.PlaneAndGate()
		if p == nil || want[kind] == 0 || want[kind] == p.StatementVersion(kind) {
			s.resetStatementBackoff(kind)
			continue
		}

		if s.consumeBackoffSkip(kind) {
			skipped = true
			continue
		}

		m, _, err := f.FetchMaterial(ctx, c, kind, want[kind])
		if err != nil || m == nil {
			return false, err
		}

		return s.stageAndTestStatement(ctx, m, try, currentPlane)
	}

	if !skipped {
		s.recordStatementResult(nil)
	}

	return false, nil
}

// ApplyNewerStatement asks a plane for a newer signed statement and applies it. It tries each credential in turn.
func (s *Store) ApplyNewerStatement(ctx context.Context, f MaterialFetcher, try PlaneTester) (moved bool, err error) {
	return s.applyStatementFrom(ctx, f, try, currentPlane)
}

// ApplyPreviousPlaneStatement is like ApplyNewerStatement, for a MaterialFetcher that asks the previous plane.
func (s *Store) ApplyPreviousPlaneStatement(ctx context.Context, f MaterialFetcher, try PlaneTester) (moved bool, err error) {
	return s.applyStatementFrom(ctx, f, try, previousPlane)
}

// statementSource says which plane distributed a statement.
type statementSource int

const (
	currentPlane statementSource = iota
	previousPlane
)

func (s *Store) applyStatementFrom(ctx context.Context, f MaterialFetcher, try PlaneTester, from statementSource) (moved bool, err error) {
	if moved, err = s.resumeStagedStatement(ctx, try); moved || err != nil {
		return moved, err
	}

	for _, kind := range signedKinds {
		p, _ := s.PlaneAndGate()
		if p == nil {
			return false, nil
		}
		m, err := s.fetchNewerStatement(ctx, f, kind, p.StatementVersion(kind))
		if err != nil {
			return false, err
		}
		if m != nil { // earlier failures delay nothing, because the machine is cut off until a trial succeeds
			return s.stageAndTestStatement(ctx, m, try, from)
		}
	}

	return false, nil
}

// fetchNewerStatement fetches the plane's current signed statement of the given kind. It returns nil unless that statement is
// newer than version `has`.
func (s *Store) fetchNewerStatement(ctx context.Context, f MaterialFetcher, kind string, has int64) (*wire.Material, error) {
	var last error
	for _, c := range s.distinctCredentials() {
		_, want, err := f.FetchMaterial(ctx, c, kind, has)
		if err == nil && want > has {
			var m *wire.Material
			if m, _, err = f.FetchMaterial(ctx, c, kind, want); err == nil {
				return m, nil
			}
		}
		if err == nil {
			return nil, nil
		}
		last = errors.Join(last, err)
	}

	return nil, last
}

// CredentialsToTry returns the credentials with which to test a new URL or new roots. It returns only the presented credential
// if the plane has accepted it. Otherwise it returns all credentials, because the presented one may be outdated.
func (s *Store) CredentialsToTry() []Credential {
	all := s.distinctCredentials()
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(all) > 0 && s.lastAccepted.equal(&all[0]) {
		return all[:1]
	}
	return all
}

// distinctCredentials returns the credentials on disk, without duplicates. The one that the machine presents
// comes first.
func (s *Store) distinctCredentials() (out []Credential) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range numSlots {
		if c := s.credentialBySlot[(s.slotToPresent+i)%numSlots]; c != nil && !slices.ContainsFunc(out, func(o Credential) bool { return o.equal(c) }) {
			out = append(out, *c)
		}
	}
	return out
}

// stageAndTestStatement saves a signed statement to plane.next and tests the new configuration. It commits the change if the
// test succeeds, and discards it otherwise.
func (s *Store) stageAndTestStatement(ctx context.Context, m *wire.Material, try PlaneTester, from statementSource) (moved bool, err error) {
	loaded, next, err := s.stageStatement(m)
	if err != nil {
		s.recordStatementFailure(m.Kind)
		return false, s.recordStatementResult(fmt.Errorf("cannot accept version %d of the signed %s statement: %w", m.Version, m.Kind, err))
	}
	return s.testAndCommitStatement(ctx, loaded, next, m, try, from)
}

// resumeStagedStatement continues with a statement that was staged before a crash.
func (s *Store) resumeStagedStatement(ctx context.Context, try PlaneTester) (moved bool, err error) {
	s.mu.Lock()
	staged := s.statements.stagedFileMayExist
	s.mu.Unlock()

	if !staged {
		return false, nil
	}

	b, err := s.fs.Read(nextPlaneFile)
	if errors.Is(err, fs.ErrNotExist) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.statements.stagedFileMayExist = false
		return false, nil
	}

	var m wire.Material
	p, _ := s.PlaneAndGate()
	if err == nil && p != nil {
		if err = json.Unmarshal(b, &m); err == nil {
			var next PlaneConfig
			if next, err = s.verifiedConfigFrom(*p, &m); err == nil {
				return s.testAndCommitStatement(ctx, *p, next, &m, try, currentPlane)
			}
		}
	}

	return false, s.dropStagedStatement() // the statement is damaged or already applied, or its signer was removed
}

// stageStatement verifies a statement and writes it to plane.next.
func (s *Store) stageStatement(m *wire.Material) (loaded, next PlaneConfig, err error) {
	s.ioMu.Lock()
	defer s.ioMu.Unlock()

	unlock, err := s.fs.Lock()
	if err != nil {
		return loaded, next, err
	}
	defer unlock()

	p, _ := s.PlaneAndGate()
	if p == nil {
		return loaded, next, errors.New("this machine has no plane URL")
	}

	if next, err = s.verifiedConfigFrom(*p, m); err != nil {
		return *p, next, err
	}

	b, err := json.Marshal(m)
	if err != nil {
		return *p, next, err
	}

	s.mu.Lock()
	s.statements.stagedFileMayExist = true
	s.mu.Unlock()
	return *p, next, ReplaceAndVerify(s.fs, nextPlaneFile, append(b, '\n'))
}

// testAndCommitStatement tests the configuration from the staged statement. It commits the change if the test succeeds, and
// discards it otherwise.
func (s *Store) testAndCommitStatement(
	ctx context.Context, loaded, next PlaneConfig, m *wire.Material, try PlaneTester, from statementSource,
) (moved bool, err error) {
	if next.URL != loaded.URL || next.RootsPEM != loaded.RootsPEM {
		if err := try(ctx, next, m); err != nil {
			if ctx.Err() != nil {
				return false, err // the trial was interrupted; the next call repeats it
			}
			s.recordStatementFailure(m.Kind)
			return false, errors.Join(
				s.recordStatementResult(fmt.Errorf("version %d of the signed %s statement did not work and was rolled back: %w", m.Version, m.Kind, err)), s.dropStagedStatement())
		}
	}

	if err := s.commitPlaneConfig(loaded, m, from); err != nil {
		return false, s.recordStatementResult(fmt.Errorf("cannot store version %d of the signed %s statement: %w", m.Version, m.Kind, err))
	}

	s.resetStatementBackoff(m.Kind)
	return true, s.recordStatementResult(nil)
}

// commitPlaneConfig writes a successfully tested configuration to plane.json.
func (s *Store) commitPlaneConfig(loaded PlaneConfig, m *wire.Material, from statementSource) error {
	s.ioMu.Lock()
	defer s.ioMu.Unlock()

	unlock, err := s.fs.Lock()
	if err != nil {
		return err
	}
	defer unlock()

	// An install may have replaced plane.json or removed a signer while the new configuration was being tested,
	// so verify both again.
	if now, err := s.readPlaneFile(PlaneFile); err != nil || *now != loaded {
		return errors.New("the stored configuration changed while the new one was being tested")
	}

	next, err := s.verifiedConfigFrom(loaded, m)
	if err != nil {
		return err
	}

	at := time.Now()
	differs := loaded.URL != next.URL || loaded.RootsPEM != next.RootsPEM
	repeatsLostRotation := from == previousPlane && m.Kind == wire.MaterialTrust && s.isPreviousURLWithOtherRoots(next)
	replacesPrevious := differs && !repeatsLostRotation
	if replacesPrevious {
		b, err := json.Marshal(previousPlaneDoc{planeFile(loaded), at})
		if err != nil {
			return err
		}
		if err := ReplaceAndVerify(s.fs, PreviousPlaneFile, b); err != nil {
			return err
		}
	}

	b, err := encodePlane(next)
	if err != nil {
		return err
	}

	if err := ReplaceAndVerify(s.fs, PlaneFile, b); err != nil {
		// ReplaceAndVerify may have failed after its rename. If the new configuration is on disk, use it despite the error.
		if now, e := s.readPlaneFile(PlaneFile); e != nil || *now != next {
			return err
		}
	}

	s.mu.Lock()
	if replacesPrevious {
		s.previousPlane, s.planeReplacedAt = &loaded, at
	}
	s.plane = &next
	s.mu.Unlock()
	return s.removeNextPlaneFile()
}

// isPreviousURLWithOtherRoots reports whether a configuration has the previous plane's URL, but other roots.
func (s *Store) isPreviousURLWithOtherRoots(next PlaneConfig) bool {
	previous := s.PreviousPlane()
	return previous != nil && previous.URL == next.URL && previous.RootsPEM != next.RootsPEM
}

// dropStagedStatement removes a staged statement.
func (s *Store) dropStagedStatement() error {
	s.ioMu.Lock()
	defer s.ioMu.Unlock()
	return s.removeNextPlaneFile()
}

func (s *Store) removeNextPlaneFile() error {
	if err := errors.Join(s.fs.Remove(nextPlaneFile), s.fs.SyncDir()); err != nil {
		return fmt.Errorf("cannot remove %s: %w", nextPlaneFile, err)
	}
	s.mu.Lock()
	s.statements.stagedFileMayExist = false
	s.mu.Unlock()
	return nil
}

// PreviousPlane returns the plane configuration that the current one replaced, or nil.
func (s *Store) PreviousPlane() *PlaneConfig {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.previousPlane
}

// TrustsPreviousPlane reports whether the machine is allowed to present its bearer token to the previous
// plane.
func (s *Store) TrustsPreviousPlane() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.previousPlane == nil {
		return false
	}
	age := time.Since(s.planeReplacedAt)
	samePrivateRoots := s.previousPlane.RootsPEM != wire.SystemRoots && s.plane != nil && s.plane.RootsPEM == s.previousPlane.RootsPEM
	replacedRecently := age >= 0 && age < previousPlaneTrustWindow
	return samePrivateRoots || replacedRecently
}

func (s *Store) consumeBackoffSkip(kind string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.statements.skipsLeftByKind[kind] == 0 {
		return false
	}
	s.statements.skipsLeftByKind[kind]--
	return true
}

// resetStatementBackoff clears the failure count for the given kind of statement.
func (s *Store) resetStatementBackoff(kind string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.statements.skipsLeftByKind, kind)
	delete(s.statements.failuresByKind, kind)
}

// recordStatementFailure records a failed trial. Statements of this kind are then skipped for 1 check-in after the first failure,
// 3 check-ins after the second, 7 after the third, and so on.
func (s *Store) recordStatementFailure(kind string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.statements.skipsLeftByKind == nil {
		s.statements.skipsLeftByKind, s.statements.failuresByKind = map[string]int{}, map[string]int{}
	}
	n := min(s.statements.failuresByKind[kind]+1, maxFailures)
	s.statements.failuresByKind[kind], s.statements.skipsLeftByKind[kind] = n, 1<<n-1
}

// recordStatementResult records why a statement was not accepted, for the blocker statement_refused, and
// returns err. A nil err clears the blocker.
func (s *Store) recordStatementResult(err error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.statements.lastRejection = ""
	if err != nil {
		s.statements.lastRejection = err.Error()
	}
	return err
}
