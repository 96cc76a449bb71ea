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
	CurrentFile  = "credential"
	NextFile     = "credential.next"
	PreviousFile = "credential.previous"
	LastingFile  = "credential.lasting"
	PlaneFile    = "plane.json"
	GateFile     = "gate"
	recordFile   = "row.json"
	revokedFile  = "revoked"
	ReplacedFile = "credential.replaced"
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

// Plane is the URL of the plane and the trust roots for its certificate.
type Plane struct {
	URL      string
	RootsPEM string // certificates in PEM, or "system" for the system's roots
	// URLVersion and TrustVersion are the versions of the signed statements that set URL and RootsPEM. A
	// version is 0 if the value did not come from a statement.
	URLVersion   int64
	TrustVersion int64
}

// Record is the machine record as the plane last confirmed it. It survives a restart, so that a client on the
// data path can still identify the machine while the plane is down (R5).
type Record struct {
	Machine    string    `json:"machine"`
	Generation int64     `json:"generation"`
	At         time.Time `json:"at"`
	// Since is when the plane first accepted the credential that the Generation and Key fields identify. Key is
	// the client certificate's key ID, or "" for a bearer token.
	Since time.Time `json:"since,omitzero"`
	Key   string    `json:"key,omitempty"`
	// NoLab is true if the machine is known not to be in a test lab (see Store.InTestLab).
	NoLab bool `json:"no_lab,omitempty"`
}

// recordInterval is the maximum age of the machine record on disk. Each write costs ext4 about 120 kB, and
// an idle machine should write less than 1 MB a day (R45).
const recordInterval = 12 * time.Hour

// Rotator sends the digest of the machine's next secret to the plane, authenticating with c. If the plane
// refuses c as outdated (wire.CodeBehind), the error's Behind method returns true.
type Rotator interface {
	Rotate(ctx context.Context, c Credential, req wire.RotateRequest) error
}

// Behind is implemented by errors that can report that the presented credential has been superseded.
type Behind interface{ Behind() bool }

// Store holds a machine's credential. It is safe for concurrent use. Disk access is serialized.
type Store struct {
	fs   FS
	ioMu sync.Mutex // serializes disk access; never held during a network request
	// needsDirSync means that the directory has changes that a power cut could undo. It is guarded by s.ioMu.
	needsDirSync       bool
	restoredFromMemory atomic.Bool // see TakeRestoredFlag

	mu              sync.Mutex // guards the in-memory state; never held during disk access
	loaded          [numSlots]*Credential
	damageBySlot    [numSlots]string
	diskErr         error // why a file could not be read or synced
	slotToPresent   slot
	accepted        *Credential // the credential that the plane accepted last
	plane           *Plane
	previousPlane   *Plane    // see PreviousPlane
	planeReplacedAt time.Time // when previousPlane was replaced
	gates           gateState
	moves           moveState
	planeErr        string
	record          *Record
	savedRecord     Record
	notInTestLab    bool    // see InTestLab
	revokedRecord   *Record // set if the plane has deleted this machine; its At field says when agentd recorded that
	state           string
	writeProblem    string // why the last write failed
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
	had := s.loaded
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
			if o.Machine != c.Machine || isLater != (i == next) {
				damaged[i], loaded[i] = fileNames[i]+": its machine ID or generation does not match the file "+CurrentFile, nil
			}
		}
	}

	// Another process may have been killed between renaming a file and syncing the directory. Sync now, so that a
	// power cut cannot undo the rename once the file is in use.
	for i := range loaded {
		s.needsDirSync = s.needsDirSync || (loaded[i] != nil && !loaded[i].equal(had[i]))
	}

	if s.needsDirSync {
		if err := s.fs.SyncDir(); err == nil {
			s.needsDirSync = false
		} else if blocked == nil {
			blocked = fmt.Errorf("cannot sync the data directory: %w", err)
		}
	}

	plane, gates, planeErr, unread := s.readPlane()
	former, replacedAt := s.readPreviousPlane()
	var record *Record

	var r Record
	if s.readJSON(recordFile, &r) == nil && wire.IsMachineID(r.Machine) {
		record = &r
	}

	var mark Record
	deleted := s.readJSON(revokedFile, &mark) == nil

	s.mu.Lock()
	defer s.mu.Unlock()

	lost, in := s.findLostLocked(loaded)
	if lost != nil {
		loaded[in] = lost
	}

	same := s.loaded[s.slotToPresent].equal(loaded[s.slotToPresent])
	s.loaded = loaded
	s.damageBySlot = damaged
	s.diskErr = blocked
	s.planeErr = planeErr
	if !unread { // keep the old values if a file could not be read
		s.plane, s.previousPlane, s.planeReplacedAt = plane, former, replacedAt
		s.gates.updateFromDisk(gates)
	}

	s.moves.mayBeStaged = true // plane.next may exist; resumeMove finds out
	machine := s.machineLocked()
	s.revokedRecord = nil
	if deleted && (machine == "" || mark.Machine == machine) {
		s.revokedRecord = &mark
	}

	if s.record == nil || s.record.Machine != machine {
		s.record, s.notInTestLab = nil, false
		if record != nil && record.Machine == machine {
			s.record, s.savedRecord, s.notInTestLab = record, *record, record.NoLab
		}
	}

	if !same {
		s.slotToPresent = next
		s.state = ""
		s.accepted = nil
	}

	return lost
}

// findLostLocked returns a credential that has disappeared from the disk without being replaced, or nil. It
// considers only the staged credential, which may already have been presented, and the last accepted one.
func (s *Store) findLostLocked(disk [numSlots]*Credential) (*Credential, slot) {
	if n := s.loaded[next]; n != nil && disk[next] == nil && s.loaded[current].equal(disk[current]) {
		return n, next
	}

	acc := s.accepted
	if acc == nil || !acc.equal(s.loaded[s.slotToPresent]) || disk[current] != nil {
		return nil, 0
	}

	for _, c := range disk[:lasting] {
		if c != nil && (c.Machine != acc.Machine || c.Generation >= acc.Generation) {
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

// Machine returns the machine ID in the credential, or "".
func (s *Store) Machine() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.machineLocked()
}

func (s *Store) machineLocked() string {
	for _, i := range []slot{current, next, previous, lasting} {
		if c := s.loaded[i]; c != nil {
			return c.Machine
		}
	}
	return ""
}

// Plane returns the plane's URL and roots, and the gate token to present. Each is
// nil if there is none.
func (s *Store) Plane() (*Plane, *wire.CredentialGate) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.plane, s.gates.tokenToPresent()
}

// CredentialToPresent returns the credential with which the machine should authenticate next.
func (s *Store) CredentialToPresent() (Credential, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for range numSlots {
		if c := s.loaded[s.slotToPresent]; c != nil {
			return *c, true
		}
		s.slotToPresent = (s.slotToPresent + 1) % numSlots
	}
	return Credential{}, false
}

// InTestLab reports whether the machine is in a test lab, where the plane may allow more frequent check-ins (R9).
// `testFloor` says whether the plane's latest answer allowed them. It returns true only if every answer since
// the install did, so a compromised plane cannot switch an ordinary machine to lab mode.
func (s *Store) InTestLab(testFloor bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.notInTestLab = s.notInTestLab || !testFloor
	return !s.notInTestLab
}

// MarkAccepted records that the plane accepted c.
func (s *Store) MarkAccepted(c Credential, at time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.accepted = &c
	s.setRecordLocked(Record{Machine: c.Machine, Generation: c.Generation, At: at})
}

// MarkCertificateAccepted records that the plane accepted the client certificate for the given key. `generation` is the bearer
// token's current generation, according to the plane. If the machine holds the token of that generation, MarkCertificateAccepted
// marks the token as accepted too.
func (s *Store) MarkCertificateAccepted(machine string, generation int64, key string, at time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.setRecordLocked(Record{Machine: machine, Generation: generation, Key: key, At: at})
	s.accepted = nil
	for _, c := range s.loaded {
		if c != nil && c.Machine == machine && c.Generation == generation {
			s.accepted = c
		}
	}
}

// setRecordLocked replaces the machine record with r, after filling in r.Since and r.NoLab.
func (s *Store) setRecordLocked(r Record) {
	r.NoLab, r.Since = s.notInTestLab, r.At
	old := s.record
	sameCredential := old != nil && old.Machine == r.Machine && old.Generation == r.Generation && old.Key == r.Key
	if sameCredential && !old.Since.IsZero() && old.Since.Before(r.At) {
		r.Since = old.Since
	}
	s.state, s.record = wire.CredentialOK, &r
}

// lastingAge is how long the plane must have accepted a credential before the machine copies it to
// credential.lasting.
const lastingAge = 24 * time.Hour

func (r *Record) isLasting() bool { return r != nil && r.At.Sub(r.Since) >= lastingAge }

// IsLasting reports whether the plane has been accepting the machine's current generation and key for at least a day.
func (s *Store) IsLasting() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.record.isLasting()
}

// MarkRefused records that the plane refused c. The code is wire.CodeUnauthorized,
// wire.CodeBehind or wire.CodeRevoked.
func (s *Store) MarkRefused(c Credential, code string) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if !c.equal(s.loaded[s.slotToPresent]) {
		return // c is no longer the presented credential, because the files have changed
	}

	s.accepted = nil // a refusal overrides any earlier acceptance
	switch code {
	case wire.CodeUnauthorized:
		s.state = wire.CredentialUnauthorized
		s.slotToPresent = (s.slotToPresent + 1) % numSlots
	case wire.CodeBehind:
		for _, i := range []slot{next, current} { // the newest first
			if o := s.loaded[i]; o != nil && o.Generation > c.Generation {
				s.slotToPresent = i
				return
			}
		}
		s.state = wire.CredentialBehind
	}
}

// IsNewest reports whether c has the highest generation of all credentials on the disk.
func (s *Store) IsNewest(c Credential) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, o := range s.loaded {
		if o != nil && o.Generation > c.Generation {
			return false
		}
	}
	return true
}

// Status describes the credential.
type Status struct {
	State        string // such as wire.CredentialBehind
	Machine      string
	Generation   int64 // the generation of the credential that is presented
	Record       *Record
	PlaneURL     string
	GateVersion  int64    // version of the gate token in use, or 0 if the machine has no gate token
	WriteProblem string   // why the last write failed
	DamagedFiles []string // files that cannot be read, and why
	Revoked      bool
	RevokedAt    time.Time // when Revoked became true
	// AppliedVersions maps each kind of signed statement to the last version applied. StatementRejection says why the machine
	// rejected the plane's last statement.
	AppliedVersions    map[string]int64
	StatementRejection string
}

// Status returns the credential's state without accessing the disk.
func (s *Store) Status() Status {
	s.mu.Lock()
	defer s.mu.Unlock()

	st := Status{State: s.state, Machine: s.machineLocked(), WriteProblem: cmp.Or(s.writeProblem, s.gates.writeProblem)}
	if s.revokedRecord != nil {
		st.Revoked, st.RevokedAt = true, s.revokedRecord.At
	}

	for i := range numSlots {
		if c := s.loaded[(s.slotToPresent+i)%numSlots]; c != nil {
			st.Generation = c.Generation
			break
		}
	}

	for _, d := range s.damageBySlot {
		if d != "" {
			st.DamagedFiles = append(st.DamagedFiles, d)
		}
	}

	if s.planeErr != "" {
		st.DamagedFiles = append(st.DamagedFiles, s.planeErr)
	}

	if s.record != nil {
		r := *s.record
		st.Record = &r
	}

	if s.plane != nil {
		st.PlaneURL = s.plane.URL
		for _, kind := range signedKinds {
			if v := s.plane.StatementVersion(kind); v > 0 {
				if st.AppliedVersions == nil {
					st.AppliedVersions = map[string]int64{}
				}
				st.AppliedVersions[kind] = v
			}
		}
	}

	st.StatementRejection = s.moves.rejection
	if g := s.gates.tokenToPresent(); g != nil {
		st.GateVersion = g.Version
	}

	switch {
	case st.Machine == "":
		st.State = wire.CredentialMissing
	case st.Revoked:
		st.State = wire.CredentialRevoked
	case st.State == "" && s.record != nil:
		st.State = wire.CredentialOK
	case st.State == "":
		st.State = wire.CredentialUnproven
	}

	return st
}

// needsSaving reports whether r is worth a write, if the disk has the record "saved".
func (r *Record) needsSaving(saved Record) bool {
	sameCredential := saved.Machine == r.Machine && saved.Generation == r.Generation && saved.Key == r.Key
	return !sameCredential || saved.NoLab != r.NoLab || saved.isLasting() != r.isLasting() || r.At.Sub(saved.At) >= recordInterval
}

// saveRecord writes the machine record that the plane confirmed, if the one on disk is different or
// too old. Losing the file is harmless.
func (s *Store) saveRecord(record *Record) {
	s.mu.Lock()
	saved := s.savedRecord
	s.mu.Unlock()

	if record == nil || !record.needsSaving(saved) {
		return
	}

	b, err := json.Marshal(record)
	if err != nil || ReplaceFile(s.fs, recordFile, b) != nil {
		return
	}

	s.mu.Lock()
	s.savedRecord = *record
	s.mu.Unlock()
}

// MarkRevoked records that the plane has confirmed this machine's deletion. The credential is kept. Repeated
// calls keep the original time.
func (s *Store) MarkRevoked(at time.Time) error {
	s.mu.Lock()
	if s.revokedRecord == nil {
		s.revokedRecord = &Record{Machine: s.machineLocked(), At: at}
	}
	mark := *s.revokedRecord
	s.mu.Unlock()

	s.ioMu.Lock()
	defer s.ioMu.Unlock()

	b, err := json.Marshal(mark)
	if err == nil {
		err = ReplaceFile(s.fs, revokedFile, b)
	}

	return err
}

// ClearRevoked undoes MarkRevoked when the plane accepts the machine again.
func (s *Store) ClearRevoked() error {
	s.mu.Lock()
	s.revokedRecord = nil
	s.mu.Unlock()
	s.ioMu.Lock()
	defer s.ioMu.Unlock()
	return errors.Join(s.fs.Remove(revokedFile), s.fs.SyncDir())
}
