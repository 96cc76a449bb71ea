package credential

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// gatePlane is a plane that distributes one version of the gate token and accepts one credential.
type gatePlane struct {
	to    secret.Digest
	gives *wire.CredentialGate // nil if the plane requires no gate token
	err   error                // if set, every request fails with this error
	asked []int64
}

var errNotYou = errors.New("unauthorized")

func (g *gatePlane) FetchMaterial(_ context.Context, c Credential, kind string, version int64) (*wire.Material, int64, error) {
	g.asked = append(g.asked, version)
	switch {
	case g.err != nil:
		return nil, 0, g.err
	case c.Secret.Digest() != g.to || kind != wire.MaterialGate:
		return nil, 0, errNotYou
	case g.gives == nil:
		return nil, 0, nil
	case g.gives.Version != version:
		return nil, g.gives.Version, nil
	}

	return &wire.Material{Schema: wire.SchemaMaterial, Kind: kind, Version: version, Value: g.gives.Value}, 0, nil
}

func gateOf(version int64) *wire.CredentialGate {
	return &wire.CredentialGate{Version: version, Value: secret.New("fg_").Reveal()}
}

// fullDir is a directory on a disk that can be full.
type fullDir struct {
	Dir
	full bool
}

func (s *fullDir) Write(name string, data []byte) error {
	if s.full {
		return errors.New("no space left on device")
	}
	return s.Dir.Write(name, data)
}

// gatedStore returns a store that was installed with a gate token.
func gatedStore(t *testing.T, loaded *wire.CredentialGate) (s *Store, fs *fullDir, c Credential, dir string) {
	t.Helper()
	dir = t.TempDir()
	fs = &fullDir{Dir: Dir(dir)}
	s = Open(fs)
	doc := testDoc()
	doc.GateToken = loaded
	if _, err := s.Install(doc, false); err != nil {
		t.Fatal(err)
	}
	c, _ = s.CredentialToPresent()
	return s, fs, c, dir
}

// versionIn returns the version in a file, or 0 if there is no file.
func versionIn(t *testing.T, dir, name string) int64 {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(dir, name))
	if errors.Is(err, os.ErrNotExist) {
		return 0
	}
	if err != nil {
		t.Fatal(err)
	}

	v, err := wire.ParseGateFile(string(b))
	if err != nil {
		t.Fatal(err)
	}

	if st, err := os.Stat(filepath.Join(dir, name)); err != nil || st.Mode().Perm() != 0o600 {
		t.Errorf("%s: os.Stat: got mode %v, error %v; want mode 0600 and no error", name, st.Mode(), err)
	}

	return v.Version
}

func presents(t *testing.T, s *Store, version int64) {
	t.Helper()
	_, g := s.PlaneAndGate()
	var got int64
	if g != nil {
		got = g.Version
	}
	if got != version || s.Status().GateVersion != version {
		t.Errorf("version %d is presented, not %d", got, version)
	}
}

// The new token is on disk before it is presented, and the old one is removed only
// after the new one was accepted.
func TestGateTokenIsReplacedAfterItsSuccessorWorks(t *testing.T) { // R26
	s, fs, c, dir := gatedStore(t, gateOf(1))
	g := &gatePlane{to: c.Secret.Digest(), gives: gateOf(2)}
	if moved, err := s.AdvanceGateToken(t.Context(), g, c, 0); moved || err != nil || len(g.asked) != 0 {
		t.Fatalf("AdvanceGateToken(g, c, 0): got moved %v, error %v, g.asked %v; want moved = false, no error and empty g.asked", moved, err, g.asked)
	}

	if moved, err := s.AdvanceGateToken(t.Context(), g, c, 2); !moved || err != nil {
		t.Fatalf("AdvanceGateToken(g, c, 2): got moved %v, error %v; want moved = true and no error", moved, err)
	}

	presents(t, s, 2)
	if versionIn(t, dir, GateFile) != 1 || versionIn(t, dir, gateNextFile) != 2 {
		t.Fatal("one of the two files is missing")
	}

	// If agentd restarts before the first answer, it presents the new token again.
	s = Open(fs)
	presents(t, s, 2)
	s.MarkGateAccepted(1) // the plane accepts the earlier version, which does not show that it accepts the new one
	if _, err := s.AdvanceGateToken(t.Context(), g, c, 0); err != nil || versionIn(t, dir, GateFile) != 1 {
		t.Fatalf("AdvanceGateToken(g, c, 0): got %v, want no error and version 1 on disk", err)
	}

	s.MarkGateAccepted(2)
	if moved, err := s.AdvanceGateToken(t.Context(), g, c, 0); moved || err != nil {
		t.Fatalf("AdvanceGateToken(g, c, 0): got moved %v, error %v; want moved = false and no error", moved, err)
	}
	if versionIn(t, dir, GateFile) != 2 || versionIn(t, dir, gateNextFile) != 0 {
		t.Fatal("the old token still exists")
	}
	presents(t, Open(fs), 2)
}

func TestFullDiskKeepsWorkingGateToken(t *testing.T) { // R21, R26
	s, fs, c, dir := gatedStore(t, gateOf(1))
	g := &gatePlane{to: c.Secret.Digest(), gives: gateOf(2)}
	fs.full = true
	if moved, err := s.AdvanceGateToken(t.Context(), g, c, 2); moved || err == nil {
		t.Fatalf("AdvanceGateToken(g, c, 2): got moved %v, error %v; want moved = false and an error", moved, err)
	}

	presents(t, s, 1)
	if st := s.Status(); !strings.Contains(st.WriteProblem, "gate token") {
		t.Fatalf(`Status: got %+v, want st.Problem containing "gate token"`, st)
	}

	fs.full = false
	if moved, err := s.AdvanceGateToken(t.Context(), g, c, 2); !moved || err != nil || s.Status().WriteProblem != "" {
		t.Fatalf("AdvanceGateToken(g, c, 2): got moved %v, error %v, %v; want a move without an error or a problem", moved, err, s.Status())
	}

	// Promoting an accepted token needs no disk space.
	fs.full = true
	s.MarkGateAccepted(2)
	if _, err := s.AdvanceGateToken(t.Context(), g, c, 0); err != nil || versionIn(t, dir, GateFile) != 2 {
		t.Fatalf("AdvanceGateToken(g, c, 0): got %v, want no error and version 2 on disk", err)
	}
}

// When a rotation is aborted, the machine removes the new gate token, but only after the plane has accepted the old
// token again.
func TestWithdrawnGateTokenIsRemoved(t *testing.T) { // R26
	s, _, c, dir := gatedStore(t, gateOf(1))
	g := &gatePlane{to: c.Secret.Digest(), gives: gateOf(2)}
	if _, err := s.AdvanceGateToken(t.Context(), g, c, 2); err != nil {
		t.Fatal(err)
	}

	if moved, err := s.AdvanceGateToken(t.Context(), g, c, 1); !moved || err != nil || len(g.asked) != 1 {
		t.Fatalf("AdvanceGateToken(g, c, 1): got moved %v, error %v, g.asked %v; want moved = true, no error and 1 entry in g.asked", moved, err, g.asked)
	}

	presents(t, s, 1)
	if s.AdvanceGateToken(t.Context(), g, c, 0); versionIn(t, dir, gateNextFile) != 2 {
		t.Fatal("it was removed before the other one was accepted")
	}

	s.MarkGateAccepted(1)
	if _, err := s.AdvanceGateToken(t.Context(), g, c, 0); err != nil || versionIn(t, dir, gateNextFile) != 0 || versionIn(t, dir, GateFile) != 1 {
		t.Fatalf("AdvanceGateToken(g, c, 0): got %v, want no error, version 1 on disk and no staged token", err)
	}
	presents(t, s, 1)
}

// A machine that was offline during one or several rotations finds the current
// token.
func TestSeekGateFindsCurrentToken(t *testing.T) { // R26
	for name, loaded := range map[string]*wire.CredentialGate{"an old one": gateOf(1), "none": nil, "a later one than is given": gateOf(9)} {
		t.Run(name, func(t *testing.T) {
			s, _, c, dir := gatedStore(t, loaded)
			g := &gatePlane{to: c.Secret.Digest(), gives: gateOf(5)}
			if moved, err := s.RefetchGateToken(t.Context(), g); !moved || err != nil {
				t.Fatalf("RefetchGateToken: got moved %v, error %v; want moved = true and no error", moved, err)
			}

			presents(t, s, 5)
			if !slices.Contains(g.asked, 5) || versionIn(t, dir, gateNextFile) != 5 {
				t.Errorf("asked for %v", g.asked)
			}

			// The machine now has the current token, so the token cannot be the reason for a
			// refusal.
			if moved, err := s.RefetchGateToken(t.Context(), g); moved || err != nil {
				t.Fatalf("RefetchGateToken: got moved %v, error %v; want moved = false and no error", moved, err)
			}
		})
	}

	// The plane distributes the version that the machine has, but with another value. The machine's
	// token was therefore altered, and must be replaced.
	s, _, c, _ := gatedStore(t, gateOf(5))
	g := &gatePlane{to: c.Secret.Digest(), gives: gateOf(5)}
	if moved, err := s.RefetchGateToken(t.Context(), g); !moved || err != nil {
		t.Fatalf("RefetchGateToken: got moved %v, error %v; want moved = true and no error", moved, err)
	}

	if _, p := s.PlaneAndGate(); *p != *g.gives {
		t.Error("the altered token is still presented")
	}
}

func TestUnansweredSeekTriesOtherToken(t *testing.T) { // R26
	s, _, c, _ := gatedStore(t, gateOf(1))
	g := &gatePlane{to: c.Secret.Digest(), gives: gateOf(2)}
	if moved, _ := s.RefetchGateToken(t.Context(), &gatePlane{err: errors.New("no route")}); moved {
		t.Error("there is no other token to try")
	}

	if _, err := s.AdvanceGateToken(t.Context(), g, c, 2); err != nil {
		t.Fatal(err)
	}

	for _, want := range []int64{1, 2, 1} {
		if moved, err := s.RefetchGateToken(t.Context(), &gatePlane{err: errors.New("no route")}); !moved || err == nil {
			t.Fatalf("RefetchGateToken: got moved %v, error %v; want moved = true and an error", moved, err)
		}
		presents(t, s, want)
	}

	// If the plane requires no gate token, the gate token cannot be the reason for the refusal.
	if moved, err := s.RefetchGateToken(t.Context(), &gatePlane{to: c.Secret.Digest()}); moved || err != nil {
		t.Fatalf("RefetchGateToken: got moved %v, error %v; want moved = false and no error", moved, err)
	}
	presents(t, s, 1)
}

func TestMalformedGateTokenIsRefused(t *testing.T) {
	s, _, c, dir := gatedStore(t, gateOf(1))
	for _, value := range []string{"", "short", "with a blank in it, and long enough", "line\nbreaks-that-would-be-two-headers", strings.Repeat("x", 300)} {
		g := &gatePlane{to: c.Secret.Digest(), gives: &wire.CredentialGate{Version: 2, Value: value}}
		if moved, err := s.AdvanceGateToken(t.Context(), g, c, 2); moved || err == nil || value != "" && strings.Contains(err.Error(), value) {
			t.Errorf("%q: AdvanceGateToken(g, c, 2): got moved %v, error %v; want no move and an error that does not reveal the token", value, moved, err)
		}
	}
	if presents(t, s, 1); versionIn(t, dir, gateNextFile) != 0 {
		t.Error("something was staged")
	}
}

func TestDamagedStagedGateTokenIsIgnored(t *testing.T) { // R26
	s, fs, c, dir := gatedStore(t, gateOf(1))
	g := &gatePlane{to: c.Secret.Digest(), gives: gateOf(2)}
	if _, err := s.AdvanceGateToken(t.Context(), g, c, 2); err != nil {
		t.Fatal(err)
	}

	if err := os.Truncate(filepath.Join(dir, gateNextFile), 10); err != nil {
		t.Fatal(err)
	}

	s = Open(fs)
	presents(t, s, 1)
	if moved, err := s.AdvanceGateToken(t.Context(), g, c, 2); !moved || err != nil || versionIn(t, dir, gateNextFile) != 2 {
		t.Fatalf("AdvanceGateToken(g, c, 2): got moved %v, error %v; want a move and version 2 staged", moved, err)
	}
}

func TestInstallDropsStagedGateToken(t *testing.T) { // R6, R26
	s, _, c, dir := gatedStore(t, gateOf(1))
	g := &gatePlane{to: c.Secret.Digest(), gives: gateOf(2)}
	if _, err := s.AdvanceGateToken(t.Context(), g, c, 2); err != nil {
		t.Fatal(err)
	}

	doc := testDoc()
	doc.GateToken = gateOf(4)
	if _, err := s.Install(doc, true); err != nil {
		t.Fatal(err)
	}

	if presents(t, s, 4); versionIn(t, dir, gateNextFile) != 0 {
		t.Error("the staged token still exists")
	}

	doc = testDoc()
	if _, err := s.Install(doc, true); err != nil {
		t.Fatal(err)
	}
	presents(t, s, 0)
}

// A configuration management tool can write a gate token to the file and tell agentd to read its
// files again. agentd must then use this token. If the file is damaged, agentd fetches a token from
// the plane.
func TestReloadReadsGateToken(t *testing.T) { // R26
	s, _, c, dir := gatedStore(t, gateOf(1))
	g := &gatePlane{to: c.Secret.Digest(), gives: gateOf(3)}
	if _, err := s.AdvanceGateToken(t.Context(), g, c, 3); err != nil {
		t.Fatal(err)
	}

	s.Reload()
	presents(t, s, 3) // the staged version is still presented
	s.MarkGateAccepted(3)
	if _, err := s.AdvanceGateToken(t.Context(), g, c, 0); err != nil {
		t.Fatal(err)
	}

	byHand := gateOf(4)
	if err := os.WriteFile(filepath.Join(dir, GateFile), []byte("\n "+byHand.FileContent()), 0o600); err != nil {
		t.Fatal(err)
	}

	s.Reload()
	presents(t, s, 4)
	if err := os.WriteFile(filepath.Join(dir, GateFile), []byte("4"), 0o600); err != nil {
		t.Fatal(err)
	}

	s.Reload()
	presents(t, s, 0)
	if st := s.Status(); len(st.DamagedFiles) != 1 {
		t.Errorf("Status: got %+v, want 1 entry in st.DamagedFiles", st)
	}

	if moved, err := s.RefetchGateToken(t.Context(), g); !moved || err != nil {
		t.Fatalf("RefetchGateToken: got moved %v, error %v; want moved = true and no error", moved, err)
	}
	presents(t, s, 3)
}
