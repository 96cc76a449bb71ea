package credential

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"syscall"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// planeFile is the content of plane.json.
type planeFile struct {
	URL          string `json:"url"`
	RootsPEM     string `json:"roots_pem"`
	URLVersion   int64  `json:"url_version,omitempty"`
	TrustVersion int64  `json:"trust_version,omitempty"`
}

func encodePlane(p PlaneConfig) ([]byte, error) {
	b, err := json.MarshalIndent(planeFile(p), "", "  ")
	return append(b, '\n'), err
}

// readPlaneFile reads a file with the plane's URL and trust roots, such as plane.json.
func (s *Store) readPlaneFile(name string) (*PlaneConfig, error) {
	b, err := s.fs.Read(name)
	if err != nil {
		return nil, err
	}
	return parsePlane(b)
}

func parsePlane(b []byte) (*PlaneConfig, error) {
	var p planeFile
	if err := json.Unmarshal(bytes.TrimSpace(b), &p); err != nil {
		return nil, err
	}
	if err := checkPlane(wire.PlaneEndpoint(p)); err != nil {
		return nil, err
	}
	out := PlaneConfig(p)
	return &out, nil
}

// IsPlaneFile reports whether plane.json can have this content.
func IsPlaneFile(content []byte) bool {
	_, err := parsePlane(content)
	return err == nil
}

// previousPlaneDoc is the content of plane.previous.
type previousPlaneDoc struct {
	planeFile
	ReplacedAt time.Time `json:"replaced_at,omitzero"` // when a newer configuration replaced this one
}

// readPreviousPlane reads plane.previous. If the file is missing or damaged, p is nil.
func (s *Store) readPreviousPlane() (p *PlaneConfig, replacedAt time.Time) {
	b, err := s.fs.Read(PreviousPlaneFile)
	if err != nil {
		return nil, time.Time{}
	}
	var f previousPlaneDoc
	if p, err = parsePlane(b); err != nil || json.Unmarshal(b, &f) != nil {
		return nil, time.Time{}
	}
	return p, f.ReplacedAt
}

// readPlaneAndGate reads the plane's URL and roots, and the gate token. It returns unread=true if a system
// error prevented reading a file, for example because no file descriptor was free.
func (s *Store) readPlaneAndGate() (p *PlaneConfig, gate gateTokenState, problem string, unread bool) {
	p, err := s.readPlaneFile(PlaneFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, gateTokenState{}, "", false
	}

	if err != nil {
		return nil, gateTokenState{}, fmt.Sprintf("%s: %v", PlaneFile, err), isSystemError(err)
	}

	if gate, err = s.readGateTokens(); err != nil {
		return p, gate, fmt.Sprintf("%s: %v", GateFile, err), isSystemError(err)
	}

	return p, gate, "", false
}

func isSystemError(err error) bool {
	_, ok := errors.AsType[syscall.Errno](err)
	return ok
}

// clockSlack allows for the difference between the clocks of a signer and the machine.
const clockSlack = time.Hour

// isMissedRootsStatement reports whether st changes the roots, and was signed for the machine's previous URL before the
// machine moved on to p. Such a statement cannot name the later URL. A machine that takes the URL first, for example
// because its trial of the roots has failed once, would otherwise refuse the roots for ever.
func (s *Store) isMissedRootsStatement(p PlaneConfig, st *wire.MaterialStatement) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if st.Kind != wire.MaterialTrust || s.previousPlane == nil || s.previousPlane.RootsPEM != p.RootsPEM {
		return false
	}
	signedBefore := s.planeReplacedAt.IsZero() || st.SignedAt.Before(s.planeReplacedAt.Add(clockSlack)) // an older agent records no time
	return signedBefore && slices.Contains(st.PlaneURLs, canonicalURL(s.previousPlane.URL))
}

// ReplaceURLAndRoots replaces the plane's URL and roots, and keeps the credential. It is for an installer, whose word counts as
// much as a signed statement. The versions stay, so that no older statement becomes acceptable again.
func (s *Store) ReplaceURLAndRoots(url, rootsPEM string) error {
	next := PlaneConfig{URL: url, RootsPEM: rootsPEM}
	if err := checkPlane(wire.PlaneEndpoint(next)); err != nil {
		return err
	}

	s.ioMu.Lock()
	defer s.ioMu.Unlock()

	unlock, err := s.fs.Lock()
	if err != nil {
		return err
	}
	defer unlock()
	defer s.reload()

	if old, err := s.readPlaneFile(PlaneFile); err == nil {
		next.URLVersion, next.TrustVersion = old.URLVersion, old.TrustVersion
	}

	b, err := encodePlane(next)
	if err != nil {
		return err
	}

	if err := errors.Join(s.fs.Remove(nextPlaneFile), s.fs.Remove(PreviousPlaneFile)); err != nil {
		return err
	}

	return ReplaceAndVerify(s.fs, PlaneFile, b)
}
