package credential

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// Names of files in the data directory.
const (
	CurrentFile    = "credential"
	NextFile       = "credential.next"
	PreviousFile   = "credential.previous"
	LastingFile    = "credential.lasting"
	PlaneFile      = "plane.json"
	GateFile       = "gate"
	acceptanceFile = "row.json"
	revokedFile    = "revoked"
	ReplacedFile   = "credential.replaced"
)

type slot int

// The order in which credentials are tried.
const (
	next slot = iota
	current
	previous
	lasting
	numSlots
)

var fileNames = [numSlots]string{NextFile, CurrentFile, PreviousFile, LastingFile}

// PlaneConfig is the URL of the plane and the trust roots for its certificate.
type PlaneConfig struct {
	URL      string
	RootsPEM string // certificates in PEM, or "system" for the system's roots
	// URLVersion and TrustVersion are the versions of the signed statements that set URL and RootsPEM. A
	// version is 0 if the value did not come from a statement.
	URLVersion   int64
	TrustVersion int64
}

// Acceptance is the machine record as the plane last confirmed it. It survives a restart, so that a client on the
// data path can still identify the machine while the plane is down (R5).
type Acceptance struct {
	MachineID            string    `json:"machine"`
	CredentialGeneration int64     `json:"generation"`
	ConfirmedAt          time.Time `json:"at"`
	// AcceptedSince is when the plane first accepted the credential that CredentialGeneration and CertKeyID identify. CertKeyID is
	// the client certificate's key ID, or "" for a bearer token.
	AcceptedSince time.Time `json:"since,omitzero"`
	CertKeyID     string    `json:"key,omitempty"`
	// NoLab is true if the machine is known not to be in a test lab (see Store.UpdateTestLabMode).
	NoLab bool `json:"no_lab,omitempty"`
}

// acceptanceSaveInterval is the maximum age of the acceptance on disk. Each write costs ext4 about 120 kB, and
// an idle machine should write less than 1 MB a day (R45).
const acceptanceSaveInterval = 12 * time.Hour

// Rotator sends the digest of the machine's next secret to the plane, authenticating with c. If the plane
// refuses c as outdated (wire.CodeBehind), the error's IsCredentialBehind method returns true.
type Rotator interface {
	RegisterNextSecret(ctx context.Context, c Credential, req wire.RotateRequest) error
}

// BehindError is implemented by errors that can report that the presented credential has been superseded.
type BehindError interface{ IsCredentialBehind() bool }

// Store holds a machine's credential. It is safe for concurrent use. Disk access is serialized.
type Store struct {
	fs   FS
	ioMu sync.Mutex // serializes disk access; never held during a network request
	// needsDirSync means that the directory has changes that a power cut could undo. It is guarded by s.ioMu.
	needsDirSync       bool
	restoredFromMemory atomic.Bool // see TakeRestoredFromMemory

	mu                 sync.Mutex // guards the in-memory state; never held during disk access
	credentialBySlot   [numSlots]*Credential
	damageBySlot       [numSlots]string
	readOrSyncErr      error // why a file could not be read or synced
	slotToPresent      slot
	lastAccepted       *Credential // the credential that the plane accepted last
	plane              *PlaneConfig
	previousPlane      *PlaneConfig // see PreviousPlane
	planeReplacedAt    time.Time    // when previousPlane was replaced
	gateTokens         gateTokenState
	statements         statementAttempts
	planeOrGateProblem string
	acceptance         *Acceptance
	savedAcceptance    Acceptance
	notInTestLab       bool        // see UpdateTestLabMode
	revocation         *Acceptance // set if the plane has deleted this machine; its ConfirmedAt field says when agentd recorded that
	credentialState    string
	writeProblem       string // why the last write failed
}

// Open reads the files. It never fails: Status reports a file that cannot be read,
// and the other files are still used.
func Open(d FS) *Store {
	s := &Store{fs: d}
	s.Reload()
	return s
}

// Reload reads the files again, after another process changed them.
func (s *Store) Reload() {
	s.ioMu.Lock()
	defer s.ioMu.Unlock()
	s.reload()
}

// reload reads the files. If a credential that is in memory has disappeared from the disk, reload returns it.
// If a file cannot be read, the in-memory copy stays valid. A process that has run out of file descriptors
// therefore keeps its identity.
func (s *Store) reload() (lost *Credential) {
	var loaded [numSlots]*Credential
	var damaged [numSlots]string

	s.mu.Lock()
	had := s.credentialBySlot
	s.mu.Unlock()

	var blocked error
	for i, name := range fileNames {
		b, err := s.fs.Read(name)
		var errno syscall.Errno
		switch {
		case errors.Is(err, fs.ErrNotExist):
			continue
		case errors.As(err, &errno):
			blocked = fmt.Errorf("cannot read %s: %w", name, err)
			loaded[i] = had[i]
		case err == nil:
			loaded[i], err = decode(b)
		}
		if err != nil {
			damaged[i] = fmt.Sprintf("%s: %v", name, err)
		}
	}

	// A rotation always leaves files with the same machine ID and with generations in order. Any other state
	// means that another program changed them. In that case, trust only the file `credential`, and report the
	// others as damaged.
	if c := loaded[current]; c != nil {
		for _, i := range []slot{next, previous, lasting} {
			o := loaded[i]
			if o == nil {
				continue
			}
			isLater := o.Generation > c.Generation // only the next credential may be
			if o.MachineID != c.MachineID || isLater != (i == next) {
				damaged[i], loaded[i] = fileNames[i]+": its machine ID or generation does not match the file "+CurrentFile, nil
			}
		}
	}

	// Another process may have been killed between renaming a file and syncing the directory. Sync now, so that a
	// power cut cannot undo the rename once the file is in use.
	for i := range loaded {
		if loaded[i] != nil && !loaded[i].equal(had[i]) {
			s.needsDirSync = true
		}
	}

	if s.needsDirSync {
		if err := s.fs.SyncDir(); err == nil {
			s.needsDirSync = false
		} else if blocked == nil {
			blocked = fmt.Errorf("cannot sync the data directory: %w", err)
		}
	}

	plane, gates, planeErr, unread := s.readPlaneAndGate()
	former, replacedAt := s.readPreviousPlane()
	var record *Acceptance

	var r Acceptance
	if s.readJSON(acceptanceFile, &r) == nil && wire.IsMachineID(r.MachineID) {
		record = &r
	}

	var mark Acceptance
	deleted := s.readJSON(revokedFile, &mark) == nil

	s.mu.Lock()
	defer s.mu.Unlock()

	lost, in := s.findLostLocked(loaded)
	if lost != nil {
		loaded[in] = lost
	}

	same := s.credentialBySlot[s.slotToPresent].equal(loaded[s.slotToPresent])
	s.credentialBySlot = loaded
	s.damageBySlot = damaged
	s.readOrSyncErr = blocked
	s.planeOrGateProblem = planeErr
	if !unread { // keep the old values if a file could not be read
		s.plane, s.previousPlane, s.planeReplacedAt = plane, former, replacedAt
		s.gateTokens.updateFromDisk(gates)
	}

	s.statements.stagedFileMayExist = true // plane.next may exist; resumeStagedStatement finds out
	machine := s.machineIDLocked()
	s.revocation = nil
	mayBeThisMachine := machine == "" || mark.MachineID == machine
	if deleted && mayBeThisMachine {
		s.revocation = &mark
	}

	if s.acceptance == nil || s.acceptance.MachineID != machine {
		s.acceptance, s.notInTestLab = nil, false
		if record != nil && record.MachineID == machine {
			s.acceptance, s.savedAcceptance, s.notInTestLab = record, *record, record.NoLab
		}
	}

	if !same {
		s.slotToPresent = next
		s.credentialState = ""
		s.lastAccepted = nil
	}

	return lost
}

// findLostLocked returns a credential that has disappeared from the disk without being replaced, or nil. It
// considers only the staged credential, which may already have been presented, and the last accepted one.
func (s *Store) findLostLocked(disk [numSlots]*Credential) (*Credential, slot) {
	if n := s.credentialBySlot[next]; n != nil && disk[next] == nil && s.credentialBySlot[current].equal(disk[current]) {
		return n, next
	}

	acc := s.lastAccepted
	if acc == nil || !acc.equal(s.credentialBySlot[s.slotToPresent]) || disk[current] != nil {
		return nil, 0
	}

	for _, c := range disk[:lasting] {
		if c == nil {
			continue
		}
		if c.MachineID != acc.MachineID || c.Generation >= acc.Generation {
			return nil, 0
		}
	}

	return acc, s.slotToPresent
}

func (s *Store) readJSON(name string, v any) error {
	b, err := s.fs.Read(name)
	if err != nil {
		return err
	}
	return json.Unmarshal(b, v)
}

// MachineID returns the machine ID in the credential, or "".
func (s *Store) MachineID() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.machineIDLocked()
}

func (s *Store) machineIDLocked() string {
	for _, i := range []slot{current, next, previous, lasting} {
		if c := s.credentialBySlot[i]; c != nil {
			return c.MachineID
		}
	}
	return ""
}

// PlaneAndGate returns the plane's URL and roots, and the gate token to present. Each is
// nil if there is none.
func (s *Store) PlaneAndGate() (*PlaneConfig, *wire.CredentialGate) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.plane, s.gateTokens.tokenToPresent()
}

// CredentialToPresent returns the credential with which the machine should authenticate next.
func (s *Store) CredentialToPresent() (Credential, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for range numSlots {
		if c := s.credentialBySlot[s.slotToPresent]; c != nil {
			return *c, true
		}
		s.slotToPresent = (s.slotToPresent + 1) % numSlots
	}
	return Credential{}, false
}

// UpdateTestLabMode reports whether the machine is in a test lab, where the plane may allow more frequent check-ins (R9).
// `testFloor` says whether the plane's latest answer allowed them. The result is true only if every answer since
// the install did, so a compromised plane cannot switch an ordinary machine to lab mode.
func (s *Store) UpdateTestLabMode(testFloor bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.notInTestLab = s.notInTestLab || !testFloor
	return !s.notInTestLab
}

// MarkAccepted records that the plane accepted c.
func (s *Store) MarkAccepted(c Credential, at time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lastAccepted = &c
	s.setAcceptanceLocked(Acceptance{MachineID: c.MachineID, CredentialGeneration: c.Generation, ConfirmedAt: at})
}

// MarkCertificateAccepted records that the plane accepted the client certificate for the given key. `generation` is the bearer
// token's current generation, according to the plane. If the machine holds the token of that generation, MarkCertificateAccepted
// marks the token as accepted too.
func (s *Store) MarkCertificateAccepted(machine string, generation int64, key string, at time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.setAcceptanceLocked(Acceptance{MachineID: machine, CredentialGeneration: generation, CertKeyID: key, ConfirmedAt: at})
	s.lastAccepted = nil
	for _, c := range s.credentialBySlot {
		if c != nil && c.MachineID == machine && c.Generation == generation {
			s.lastAccepted = c
		}
	}
}

// setAcceptanceLocked replaces the stored acceptance with r, after filling in r.AcceptedSince and r.NoLab.
func (s *Store) setAcceptanceLocked(r Acceptance) {
	r.NoLab, r.AcceptedSince = s.notInTestLab, r.ConfirmedAt
	old := s.acceptance
	sameCredential := old != nil && r.isForSameCredential(*old)
	if sameCredential && !old.AcceptedSince.IsZero() && old.AcceptedSince.Before(r.ConfirmedAt) {
		r.AcceptedSince = old.AcceptedSince
	}
	s.credentialState, s.acceptance = wire.CredentialOK, &r
}

// lastingAge is how long the plane must have accepted a credential before the machine copies it to
// credential.lasting.
const lastingAge = 24 * time.Hour

func (a *Acceptance) isAcceptedForDay() bool {
	return a != nil && a.ConfirmedAt.Sub(a.AcceptedSince) >= lastingAge
}

// IsAcceptedForDay reports whether the plane has been accepting the machine's current generation and key for at least a day.
func (s *Store) IsAcceptedForDay() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.acceptance.isAcceptedForDay()
}

// MarkRefused records that the plane refused c. The code is wire.CodeUnauthorized,
// wire.CodeBehind or wire.CodeRevoked.
func (s *Store) MarkRefused(c Credential, code string) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if !c.equal(s.credentialBySlot[s.slotToPresent]) {
		return // c is no longer the presented credential, because the files have changed
	}

	s.lastAccepted = nil // a refusal overrides any earlier acceptance
	switch code {
	case wire.CodeUnauthorized:
		s.credentialState = wire.CredentialUnauthorized
		s.slotToPresent = (s.slotToPresent + 1) % numSlots
	case wire.CodeBehind:
		for _, i := range []slot{next, current} { // the newest first
			if o := s.credentialBySlot[i]; o != nil && o.Generation > c.Generation {
				s.slotToPresent = i
				return
			}
		}
		s.credentialState = wire.CredentialBehind
	}
}

// IsNewest reports whether c has the highest generation of all credentials on the disk.
func (s *Store) IsNewest(c Credential) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, o := range s.credentialBySlot {
		if o != nil && o.Generation > c.Generation {
			return false
		}
	}
	return true
}

// Status describes the credential.
type Status struct {
	State          string // such as wire.CredentialBehind
	MachineID      string
	Generation     int64 // the generation of the credential that is presented
	LastAcceptance *Acceptance
	PlaneURL       string
	GateVersion    int64    // version of the gate token in use, or 0 if the machine has no gate token
	WriteProblem   string   // why the last write failed
	DamagedFiles   []string // files that cannot be read, and why
	Revoked        bool
	RevokedAt      time.Time // when Revoked became true
	// StatementVersions maps each kind of signed statement to the last version applied. StatementRejection says why the machine
	// rejected the plane's last statement.
	StatementVersions  map[string]int64
	StatementRejection string
}

// Status returns the credential's state without accessing the disk.
func (s *Store) Status() Status {
	s.mu.Lock()
	defer s.mu.Unlock()

	st := Status{State: s.credentialState, MachineID: s.machineIDLocked(), WriteProblem: cmp.Or(s.writeProblem, s.gateTokens.writeProblem)}
	if s.revocation != nil {
		st.Revoked, st.RevokedAt = true, s.revocation.ConfirmedAt
	}

	for i := range numSlots {
		if c := s.credentialBySlot[(s.slotToPresent+i)%numSlots]; c != nil {
			st.Generation = c.Generation
			break
		}
	}

	for _, d := range s.damageBySlot {
		if d != "" {
			st.DamagedFiles = append(st.DamagedFiles, d)
		}
	}

	if s.planeOrGateProblem != "" {
		st.DamagedFiles = append(st.DamagedFiles, s.planeOrGateProblem)
	}

	if s.acceptance != nil {
		r := *s.acceptance
		st.LastAcceptance = &r
	}

	if s.plane != nil {
		st.PlaneURL = s.plane.URL
		for _, kind := range signedKinds {
			if v := s.plane.StatementVersion(kind); v > 0 {
				if st.StatementVersions == nil {
					st.StatementVersions = map[string]int64{}
				}
				st.StatementVersions[kind] = v
			}
		}
	}

	st.StatementRejection = s.statements.lastRejection
	if g := s.gateTokens.tokenToPresent(); g != nil {
		st.GateVersion = g.Version
	}

	switch {
	case st.MachineID == "":
		st.State = wire.CredentialMissing
	case st.Revoked:
		st.State = wire.CredentialRevoked
	case st.State == "" && s.acceptance != nil:
		st.State = wire.CredentialOK
	case st.State == "":
		st.State = wire.CredentialUnproven
	}

	return st
}

// needsSaving reports whether a is worth a write, if the disk has the record "saved".
func (a *Acceptance) needsSaving(saved Acceptance) bool {
	if !a.isForSameCredential(saved) {
		return true
	}
	changed := saved.NoLab != a.NoLab || saved.isAcceptedForDay() != a.isAcceptedForDay()
	return changed || a.ConfirmedAt.Sub(saved.ConfirmedAt) >= acceptanceSaveInterval
}

func (a *Acceptance) isForSameCredential(other Acceptance) bool {
	return other.MachineID == a.MachineID && other.CredentialGeneration == a.CredentialGeneration && other.CertKeyID == a.CertKeyID
}

// saveAcceptanceIfDue writes the machine record that the plane confirmed, if the one on disk is different or
// too old. Losing the file is harmless.
func (s *Store) saveAcceptanceIfDue(record *Acceptance) {
	s.mu.Lock()
	saved := s.savedAcceptance
	s.mu.Unlock()

	if record == nil || !record.needsSaving(saved) {
		return
	}

	b, err := json.Marshal(record)
	if err != nil || ReplaceAndVerify(s.fs, acceptanceFile, b) != nil {
		return
	}

	s.mu.Lock()
	s.savedAcceptance = *record
	s.mu.Unlock()
}

// MarkRevoked records that the plane has confirmed this machine's deletion. The credential is kept. Repeated
// calls keep the original time.
func (s *Store) MarkRevoked(at time.Time) error {
	s.mu.Lock()
	if s.revocation == nil {
		s.revocation = &Acceptance{MachineID: s.machineIDLocked(), ConfirmedAt: at}
	}
	mark := *s.revocation
	s.mu.Unlock()

	s.ioMu.Lock()
	defer s.ioMu.Unlock()

	b, err := json.Marshal(mark)
	if err == nil {
		err = ReplaceAndVerify(s.fs, revokedFile, b)
	}

	return err
}

// ClearRevoked undoes MarkRevoked when the plane accepts the machine again.
func (s *Store) ClearRevoked() error {
	s.mu.Lock()
	s.revocation = nil
	s.mu.Unlock()
	s.ioMu.Lock()
	defer s.ioMu.Unlock()
	return errors.Join(s.fs.Remove(revokedFile), s.fs.SyncDir())
}
