// Package gatetoken checks the gate token, a secret that all machines share. The plane
// requires it on the machine endpoints. It proves that a caller belongs to the
// fleet, but not which machine it is.
//
// The token is in files on the host of the plane. Each file has one line with a version and a value. The plane
// can always accept two values, so that machines do not have to change at the same moment in a rotation. A
// version is accepted only if the rotation state allows it and the plane holds it (see SharedSetting). An unreadable,
// empty or malformed file is an error, both at the start and at a reload, and an unset value matches nothing
// (R24, R26).
//
// Gate.Verify takes no lock and always compares both digests. Its duration therefore reveals neither
// whether a value was nearly correct nor which of the two matched.
//
// The package must not depend on HTTP or on a particular store.
package gatetoken

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/text/textfile"
	"fleet.example/fleet/planed/rotation"
)

const (
	prefix  = "fg_"
	maxFile = 4 << 10
	// maxTokenLen is the maximum length of a token in bytes, as in core/protocol/wire.
	maxTokenLen = 256
)

// token is one version of the gate token.
type token struct {
	version int64
	value   secret.Text
}

func (t *token) versionDigest() rotation.VersionDigest {
	return rotation.VersionDigest{Version: t.version, Digest: t.value.Digest()}
}

func (t *token) toWire() wire.CredentialGate {
	return wire.CredentialGate{Version: t.version, Value: t.value.Reveal()}
}

func (t *token) fileLine() []byte { return []byte(t.toWire().FileContent()) }

// equal accepts nil tokens.
func (t *token) equal(other *token) bool {
	if t == nil || other == nil {
		return t == other
	}
	return t.versionDigest() == other.versionDigest()
}

// SchemaFile is the JSON schema name of File.
const SchemaFile = "fleet.gate-file/v1"

// CreatedFileDoc is the document fleet.gate-file/v1. It says where a token was written, but omits the token's
// value.
type CreatedFileDoc struct {
	Schema  string `json:"schema"`
	File    string `json:"file"`
	Version int64  `json:"version"`
}

// CreateFile writes a new token to a new file. It never replaces a file.
func CreateFile(path string, version int64) error {
	t := token{version, secret.New(prefix)}
	err := durable.WriteNewFile(path, t.fileLine(), 0o600)
	if errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("%s already exists", path)
	}
	return err
}

// FindFileBeside returns the path of another file in path's directory that holds a gate token, or "". It skips the files that
// it cannot read. It also returns "" if path exists, which CreateFile reports.
func FindFileBeside(path string) string {
	if _, err := os.Lstat(path); err == nil {
		return ""
	}

	dir := filepath.Dir(path)
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if other := filepath.Join(dir, e.Name()); holdsToken(other) {
			return other
		}
	}
	return ""
}

// holdsToken accepts any owner and mode, unlike readToken, because root may be writing a token for the plane's account.
func holdsToken(path string) bool {
	info, err := os.Stat(path)
	if err != nil || !info.Mode().IsRegular() || info.Size() > maxFile {
		return false
	}

	text, _ := os.ReadFile(path)
	g, err := wire.ParseGateFile(string(textfile.Decode(text)))
	return err == nil && strings.HasPrefix(g.Value, prefix)
}

func readToken(path string) (*token, error) {
	b, err := durable.ReadUserSecretFile(path, maxFile)
	if err != nil {
		return nil, fmt.Errorf("cannot read the gate token: %w", err)
	}

	if b = textfile.Decode(b); len(bytes.TrimSpace(b)) == 0 {
		return nil, fmt.Errorf("cannot use the gate token in %s: the file is empty: %w", path, errEmpty)
	}

	g, err := wire.ParseGateFile(string(b))
	if err != nil {
		return nil, fmt.Errorf("cannot use the gate token in %s: %w", path, err)
	}

	return tokenOf(g), nil
}

var errEmpty = errors.New("run planed gate new FILE to create a token")

// FileTokens holds the tokens that were read from the gate token files.
type FileTokens struct {
	primary, secondary *token
	// needsRewrite is true if the files on disk need cleaning up. Either a crash in EraseAllExcept left the same token in both
	// files, or this replica has not yet written the current tokens to disk.
	needsRewrite bool
}

func (f FileTokens) tokens() []*token {
	return slices.DeleteFunc([]*token{f.primary, f.secondary}, func(t *token) bool { return t == nil })
}

func (f FileTokens) byVersion(version int64) *token {
	for _, t := range f.tokens() {
		if t.version == version {
			return t
		}
	}
	return nil
}

func (f FileTokens) hasSameTokens(other FileTokens) bool {
	return f.primary.equal(other.primary) && f.secondary.equal(other.secondary)
}

// PresentedToken describes the gate token that a request presented.
type PresentedToken struct {
	Version  int64 // 0 if the plane requires no gate token
	Retiring bool  // the plane will soon refuse this version
}

// acceptedTokens holds the tokens that the gate accepts now. It never changes: Apply
// replaces it as a whole.
type acceptedTokens struct {
	digests         [2]secret.Digest
	versions        [2]int64
	retiringVersion int64
	targetVersion   int64
	targetToken     *token // the token that machines should hold now; nil if no file contains it
}

// Gate checks the gate tokens that callers present to one running plane.
type Gate struct {
	primaryPath, secondaryPath string // paths

	mu     sync.Mutex
	loaded FileTokens

	accepted   atomic.Pointer[acceptedTokens]
	lastRevert atomic.Pointer[fileRevert] // nil if the files were correct at the last reload
	// Refusals counts requests with a missing or wrong token. It helps to diagnose machines that appear absent.
	Refusals RefusalCounter
}

// New returns a gate for these files. It refuses every token until ActivateVersions is called.
func New(primary, secondary string) *Gate {
	if secondary == "" {
		secondary = primary + ".secondary"
	}
	g := &Gate{primaryPath: primary, secondaryPath: secondary}
	g.accepted.Store(&acceptedTokens{})
	return g
}

// ReadFiles reads the files. A secondary file that is missing, empty or equal to the
// primary one is ignored.
func (g *Gate) ReadFiles() (FileTokens, error) {
	var f FileTokens
	var err error
	if f.primary, err = readToken(g.primaryPath); err != nil {
		return FileTokens{}, err
	}

	f.secondary, err = readToken(g.secondaryPath)
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, errEmpty):
		f.secondary = nil
	case err != nil:
		return FileTokens{}, err
	case secret.Match(f.secondary.value.Digest(), f.primary.value.Digest()) >= 0:
		f.secondary, f.needsRewrite = nil, true
	case f.secondary.version == f.primary.version:
		return FileTokens{}, fmt.Errorf("cannot use the gate tokens: %s and %s contain different values for version %d", g.primaryPath, g.secondaryPath, f.primary.version)
	}

	return f, nil
}

// VersionDigests returns the version and digest of the token in each file.
func (f FileTokens) VersionDigests() (primary rotation.VersionDigest, secondary *rotation.VersionDigest) {
	if f.secondary != nil {
		h := f.secondary.versionDigest()
		secondary = &h
	}
	return f.primary.versionDigest(), secondary
}

// SetLoadedTokens stores the tokens that ReadFiles returned. The next ActivateVersions decides which of them
// are accepted.
func (g *Gate) SetLoadedTokens(f FileTokens) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.loaded = f
}

func (g *Gate) loadedTokens() FileTokens {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.loaded
}

// revertWarningWindow is how long a reverted file is reported. The plane repairs the file, but configuration management is
// likely to revert it again.
const revertWarningWindow = 24 * time.Hour

// fileRevert records that the files contained a retired token.
type fileRevert struct {
	at             time.Time
	highestVersion int64 // of the tokens that existed then
}

// FilesRecentlyReverted reports whether a retired token was recently written to the files. A reload with correct files resets
// it. So does replacing every token of that time, which another replica may have done.
func (g *Gate) FilesRecentlyReverted() bool {
	revert := g.lastRevert.Load()
	if revert == nil || time.Since(revert.at) >= revertWarningWindow {
		return false
	}

	accepted := g.accepted.Load().versions
	secondaryIsOld := accepted[1] != 0 && accepted[1] <= revert.highestVersion
	isReplaced := accepted[0] > revert.highestVersion && !secondaryIsOld
	return !isReplaced
}

// ActivateVersions updates the set of accepted tokens and returns their versions. A token is accepted if it is in a token
// file and the rotation state s allows its version.
func (g *Gate) ActivateVersions(s rotation.State) (versions []int64) {
	a := &acceptedTokens{retiringVersion: s.RetiringVersion(), targetVersion: s.TargetVersion()}
	for _, t := range g.loadedTokens().tokens() {
		h := t.versionDigest()
		if !s.Accepts(h.Version, h.Digest) {
			continue
		}
		a.digests[len(versions)], a.versions[len(versions)] = h.Digest, h.Version
		versions = append(versions, h.Version)
		if h.Version == a.targetVersion {
			a.targetToken = t
		}
	}

	g.accepted.Store(a)
	return versions
}

// Verify checks the gate token that a caller presented. It returns the token's version and whether it is
// accepted.
func (g *Gate) Verify(presented string) (PresentedToken, bool) {
	a := g.accepted.Load()
	// Copy the value to the stack, because converting the string would allocate.
	var b [maxTokenLen]byte
	if len(presented) > len(b) {
		return PresentedToken{}, false
	}

	i := secret.Match(sha256.Sum256(b[:copy(b[:], presented)]), a.digests[0], a.digests[1])
	if i < 0 {
		return PresentedToken{}, false
	}

	v := a.versions[i]
	return PresentedToken{v, v == a.retiringVersion}, true
}

// VersionToFetch returns the token version that a machine should fetch, given the version that it has. ok is false if the
// machine is up to date, or if the target version is missing from the token files.
func (g *Gate) VersionToFetch(has int64) (version int64, ok bool) {
	a := g.accepted.Load()
	return a.targetVersion, a.targetToken != nil && a.targetVersion != has
}

// TargetToken returns the token that machines should use. ok is false if that token is missing from the token files.
func (g *Gate) TargetToken() (v wire.CredentialGate, ok bool) {
	a := g.accepted.Load()
	if a.targetToken == nil {
		return v, false
	}
	return a.targetToken.toWire(), true
}

// EraseAllExcept removes all versions except the given one from the files.
func (g *Gate) EraseAllExcept(keep int64) error {
	only := FileTokens{primary: g.loadedTokens().byVersion(keep)}
	if only.primary == nil {
		return fmt.Errorf("gate token version %d not found on the plane", keep)
	}
	if err := g.writeFiles(only); err != nil {
		return err
	}
	g.SetLoadedTokens(only)
	return nil
}

// writeFiles updates the token files that differ from f. After a crash between the two files, the secondary one is
// outdated, or equals the primary one and is ignored.
func (g *Gate) writeFiles(f FileTokens) error {
	if err := writeToken(g.primaryPath, f.primary); err != nil {
		return err
	}
	if f.secondary != nil {
		return writeToken(g.secondaryPath, f.secondary)
	}
	// A crash may have left a temporary copy of either file.
	if err := errors.Join(durable.Remove(g.secondaryPath), durable.RemoveTempFilesOf(g.secondaryPath), durable.RemoveTempFilesOf(g.primaryPath)); err != nil {
		return fmt.Errorf("cannot remove the retired gate token: %w", addReadOnlyFSHint(err))
	}
	return nil
}

func writeToken(path string, t *token) error {
	if found, err := readToken(path); err == nil && found.equal(t) {
		return nil
	}
	if err := durable.WriteFile(path, t.fileLine(), 0o600); err != nil {
		return fmt.Errorf("cannot write the new gate token: %w", addReadOnlyFSHint(err))
	}
	return nil
}

// HoldsOnlyVersion reports whether the files contain exactly one token, and that token has the given version.
func (g *Gate) HoldsOnlyVersion(version int64) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	h := g.loaded
	isPrimary := h.primary != nil && h.primary.version == version
	return isPrimary && h.secondary == nil && !h.needsRewrite
}

// addReadOnlyFSHint adds a remedy to an EROFS error, which the sandbox of the systemd unit can cause. The remedy
// goes into the error text, because the rotation status cannot show a separate hint.
func addReadOnlyFSHint(err error) error {
	file, ok := errors.AsType[*fs.PathError](err)
	if !ok || !errors.Is(file, syscall.EROFS) {
		return err
	}
	return fmt.Errorf("%w; the systemd unit of planed needs the line ReadWritePaths=%q", file.Err, filepath.Dir(file.Path))
}
