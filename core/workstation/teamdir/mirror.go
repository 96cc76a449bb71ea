package teamdir

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/system/filelock"
)

// Remote is the depot that keeps a team's directory.
type Remote interface {
	ReadDirectoryPage(ctx context.Context, after, invitation string) (depot.DirectoryPage, error)
	AddToDirectory(ctx context.Context, deposit depot.DirectoryDeposit) error
}

// Mirror syncs a team's directory with the copy in the depot, like git pull and git push (invariants 8 to 10). It only
// moves files; Read decides whether to trust them.
//
// A Mirror is not safe for concurrent use, but several processes can each have their own.
type Mirror struct {
	Dir        string
	LedgerPath string // the path of the private file that stores the ledger
	Outbox     Outbox
	Remote     Remote
	// PrivateKeys returns this workstation's private age key and the team's private keys that it holds. InvitationKey is the age
	// key from an invitation file, or nil.
	PrivateKeys   func() ([]*depot.AgeKey, error)
	InvitationKey *depot.AgeKey

	lastResponse depot.DirectoryPage // the depot's last response, without its packs
}

// ledger is this workstation's record of which files the depot has. If it is lost, the next fetch downloads everything
// again.
type ledger struct {
	Cursor string `json:"cursor"`
	// Files holds the digest of each file that this workstation has uploaded or fetched, by name. Lacking names those
	// that the depot has since lost.
	Files   map[string]string `json:"files"`
	Lacking map[string]bool   `json:"lacking"`
	// SealedFor records, for each fetched change, the tag of the key that it was first encrypted for. selectUploads uses
	// it to avoid uploading the change again under an older key.
	SealedFor map[string]string `json:"sealed_for"`
	// Bytes is the size of all fetched files.
	Bytes int64 `json:"bytes"`
	// Skipped holds the public keys of the packs (uploads) that this workstation could not decrypt. Fetch downloads
	// those packs again once it has the private key.
	Skipped map[string]bool `json:"skipped"`
	// Late names the files that were fetched while this workstation still had files to upload. If one of those uploads
	// removes a member, that member may have signed some of the fetched files in the meantime (see AdoptLateChanges).
	Late []string `json:"late,omitempty"`
	// Settled is the directory's Stamp from the last time that it was in sync with the depot.
	Settled string `json:"settled"`
}

// ledgerLockTimeout is how long a Mirror waits for the ledger's lock. It is long because the holder may be waiting for the
// user to touch a security key.
const ledgerLockTimeout = 2 * time.Minute

// withLedger loads the ledger and calls "run" while holding its lock. "run" must save any changes itself.
func (m *Mirror) withLedger(ctx context.Context, run func(*ledger) error) error {
	lock, err := os.OpenFile(m.LedgerPath+".lock", os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer lock.Close()
	if err := filelock.WaitLock(ctx, lock, ledgerLockTimeout, 10*time.Millisecond); err != nil {
		return err
	}
	return run(m.readLedger())
}

func (m *Mirror) readLedger() *ledger {
	l := new(ledger)
	err := durable.ReadJSON(m.LedgerPath, l)
	incomplete := l.Files == nil || l.Lacking == nil || l.Skipped == nil || l.SealedFor == nil
	if err != nil || incomplete {
		return &ledger{Files: map[string]string{}, Lacking: map[string]bool{}, Skipped: map[string]bool{}, SealedFor: map[string]string{}}
	}
	return l
}

func (m *Mirror) saveLedger(l *ledger) error {
	text, err := json.Marshal(l)
	if err != nil {
		return err
	}
	return durable.WriteIfChanged(m.LedgerPath, text, 0o600)
}

// recordedFile reads a file from the directory. It returns nil if the file is missing or does not match its digest in
// the ledger.
func (m *Mirror) recordedFile(l *ledger, name string) teamlist.SignedFile {
	f, err := readFile(m.Dir, fencedName(name), maxChangeBytes)
	if err != nil || digestOf(f) != l.Files[name] {
		return nil
	}
	return f
}

// DepotListDigest returns the digest of the depot's current member list, as of its last response.
func (m *Mirror) DepotListDigest() teamlist.Digest { return teamlist.Digest(m.lastResponse.ListDigest) }

// Cursor returns how far this workstation has read in the depot's sequence of uploads.
func (m *Mirror) Cursor() string { return m.readLedger().Cursor }

// Envelope returns the encrypted keys from the depot's last response: those for m.InvitationKey, or the user's key backup
// if m.InvitationKey is nil.
func (m *Mirror) Envelope() []byte { return m.lastResponse.SealedEnvelope }

// MayUpload reports whether the depot's last response allowed this workstation to upload files.
func (m *Mirror) MayUpload() bool { return m.lastResponse.CallerMayStore }

func (m *Mirror) readPage(ctx context.Context, after string) (packs []json.RawMessage, err error) {
	invitation := KeyBackupEnvelopeName()
	if m.InvitationKey != nil {
		invitation = depot.InvitationName(m.InvitationKey.PublicKey())
	}
	m.lastResponse, err = m.Remote.ReadDirectoryPage(ctx, after, invitation)
	packs = m.lastResponse.Packs
	m.lastResponse.Packs = nil
	return packs, err
}

// IsCurrent reports whether the directory and the depot are in sync. It is cheap: it makes at most one request, takes
// no lock, and reads none of the directory's files.
func (m *Mirror) IsCurrent(ctx context.Context, v *View) (bool, error) {
	l := m.readLedger()
	if l.Settled != v.Stamp || m.Outbox.Len() > 0 {
		return false, nil
	}
	packs, err := m.readPage(ctx, l.Cursor)
	return err == nil && len(packs) == 0 && !m.lastResponse.CursorRestarted && m.DepotListDigest() == v.Chain.Pin, err
}

// IsBehind reports whether Fetch would download anything. It is as cheap as IsCurrent.
func (m *Mirror) IsBehind(ctx context.Context) (bool, error) {
	packs, err := m.readPage(ctx, m.Cursor())
	return len(packs) > 0, err
}

// MarkSynced records that the depot and this view of the directory are in sync.
func (m *Mirror) MarkSynced(ctx context.Context, v *View) error {
	return m.withLedger(ctx, func(l *ledger) error {
		l.Settled = v.Stamp
		if m.Outbox.Len() == 0 {
			l.Late = nil
		}
		return m.saveLedger(l)
	})
}

// HasFetchedSinceSync reports whether Fetch has run since the last MarkSynced.
func (m *Mirror) HasFetchedSinceSync() bool {
	l := m.readLedger()
	return l.Cursor != "" && l.Settled == ""
}

// ResetCursor makes the next Fetch download everything again, which reveals any files that the depot has lost.
func (m *Mirror) ResetCursor(ctx context.Context) error {
	return m.withLedger(ctx, func(l *ledger) error {
		l.Cursor = ""
		l.Settled = ""
		return m.saveLedger(l)
	})
}

// ErrNoDirectoryKey means that this workstation cannot decrypt the changes in the depot.
//
// Member lists are not encrypted, but Fetch does not store them either in this case. A new list may remove a member,
// and without the encrypted change that adopts that member's entries, the entries would become invalid.
var ErrNoDirectoryKey = errors.New("this workstation does not have the key that decrypts the team's directory in the depot")

var errDirectoryTooLarge = errors.New("the depot sent more data than a team's directory can contain")

// Fetch downloads the files that the depot has and the directory is missing.
func (m *Mirror) Fetch(ctx context.Context) error {
	return m.withLedger(ctx, func(l *ledger) error {
		for name := range l.Files {
			if !l.Lacking[name] && m.recordedFile(l, name) == nil {
				l.Cursor = ""
				break
			}
		}

		ring, err := m.fetch(ctx, l)
		if err == nil && len(ring.findAll(slices.Collect(maps.Keys(l.Skipped)))) > 0 {
			l.Cursor = ""
			_, err = m.fetch(ctx, l)
		}

		return err
	})
}

func (m *Mirror) fetch(ctx context.Context, l *ledger) (*keyRing, error) {
	packs, err := m.download(ctx, l)
	if err != nil {
		return nil, err
	}

	ring, err := m.keyRing()
	if err != nil {
		return nil, err
	}

	for _, pack := range packs {
		for name, sealed := range pack.SealedKeys {
			ring.addSealed(name, sealed)
		}
	}

	if m.lastResponse.DirectoryKey != "" && ring.find(m.lastResponse.DirectoryKey) == nil {
		return nil, ErrNoDirectoryKey
	}

	files := map[string]teamlist.SignedFile{}
	for _, pack := range packs {
		l.unpack(pack, ring, files)
	}

	if err := m.writeFetchedFiles(l, files); err != nil {
		return nil, err
	}

	l.Settled = ""
	return ring, m.saveLedger(l)
}

// download returns all packs (uploads) after the ledger's cursor. It collects them all before any is decrypted, because
// a later pack may contain the key for an earlier one.
func (m *Mirror) download(ctx context.Context, l *ledger) (packs []depot.DirectoryPack, _ error) {
	total := int64(0)
	for {
		texts, err := m.readPage(ctx, l.Cursor)
		if err != nil {
			return nil, err
		}

		if m.lastResponse.CursorRestarted || l.Cursor == "" {
			clear(l.Skipped)
			for name := range l.Files {
				l.Lacking[name] = true
			}
		}

		before := total
		for _, text := range texts {
			total += depot.QuotaCost(int64(len(text)))
			var pack depot.DirectoryPack
			if total <= depot.MaxDirectoryBytes && json.Unmarshal(text, &pack) == nil && len(pack.RecipientKey) <= maxCursorOrKeyLen {
				packs = append(packs, pack)
			}
		}

		if m.lastResponse.More { // charge a full page, so that endless tiny pages also reach the limit
			total = max(total, before+depot.DirectoryPageBytes)
		}
		if total > depot.MaxDirectoryBytes || len(m.lastResponse.Cursor) > maxCursorOrKeyLen {
			return nil, errDirectoryTooLarge
		}

		l.Cursor = m.lastResponse.Cursor
		if !m.lastResponse.More {
			return packs, nil
		}
	}
}

// maxCursorOrKeyLen is the maximum length of a cursor or a public key.
const maxCursorOrKeyLen = 100

func (m *Mirror) keyRing() (*keyRing, error) {
	keys, err := m.PrivateKeys()
	return newKeyRing(m.Dir, slices.Concat(keys, m.invitedKeys())), err
}

// invitedKeys decrypts the private keys that the depot's last response held for m.InvitationKey.
func (m *Mirror) invitedKeys() []*depot.AgeKey {
	if m.InvitationKey == nil {
		return nil
	}
	text, _ := m.InvitationKey.Open(m.lastResponse.SealedEnvelope) // a missing envelope has no keys
	return parseKeys(text)
}

// InvitedTeamKeys returns the team's private keys that this workstation received through its invitation.
func (m *Mirror) InvitedTeamKeys(a *Accepted) []*depot.AgeKey {
	isTeamKey := map[string]bool{}
	for _, list := range a.Chain.inForce.Lists() {
		isTeamKey[list.TeamAgeKey] = true
	}
	return slices.DeleteFunc(m.invitedKeys(), func(key *depot.AgeKey) bool { return !isTeamKey[key.PublicKey()] })
}

// unpack adds a pack's files to "into", skipping any whose name does not match its content. If the ring cannot decrypt
// the pack's changes, unpack notes that in l.Skipped.
func (l *ledger) unpack(pack depot.DirectoryPack, ring *keyRing, into map[string]teamlist.SignedFile) {
	add := func(files map[string][]byte, subs ...string) {
		for name, f := range files {
			if isValidNameFor(name, f) && slices.Contains(subs, filepath.Dir(name)) && into[name] == nil && slices.Equal(normalizeText(f), f) {
				into[name] = f
			}
		}
	}

	add(pack.MemberLists, ListsDir)
	add(pack.KeyAdditions, PeopleDir)
	add(pack.SealedKeys, KeysDir)
	if len(pack.SealedFiles) == 0 {
		return
	}

	key := ring.find(pack.RecipientKey)
	if key == nil {
		l.Skipped[pack.RecipientKey] = true
		return
	}

	var changes map[string][]byte
	if text, err := key.Open(pack.SealedFiles); err == nil && json.Unmarshal(text, &changes) == nil {
		add(changes, SettingsDir, MachinesDir, ImagesDir)
	}

	for name := range changes {
		if into[name] != nil && l.SealedFor[name] == "" {
			l.SealedFor[name] = keyTag(pack.RecipientKey)
		}
	}
}

// writeFetchedFiles writes fetched files into the directory. It writes member lists last, so that a concurrent command never sees a
// new list without the changes that accompany it.
func (m *Mirror) writeFetchedFiles(l *ledger, files map[string]teamlist.SignedFile) error {
	var others, lists []string
	ownChangeWaits := m.Outbox.Len() > 0
	if !ownChangeWaits {
		l.Late = nil
	}

	for name, f := range files {
		if l.Files[name] == "" {
			l.Files[name] = digestOf(f)
			if ownChangeWaits {
				l.Late = append(l.Late, name)
			}
			l.Bytes += int64(len(f))
		}

		if l.Files[name] != digestOf(f) {
			continue
		}

		delete(l.Lacking, name)
		switch {
		case m.recordedFile(l, name) != nil:
		case filepath.Dir(name) == ListsDir:
			lists = append(lists, name)
		default:
			others = append(others, name)
		}
	}

	if l.Bytes > depot.MaxDirectoryBytes || len(l.Files) > maxFiles {
		return errDirectoryTooLarge
	}

	for _, name := range append(others, lists...) {
		if err := m.writeFetched(fenceFile(name, files[name])); err != nil {
			return err
		}
	}

	return nil
}

// writeFetched writes a fetched file without fsync. If a crash loses the file, the next Fetch notices and downloads it
// again.
func (m *Mirror) writeFetched(name string, content []byte) error {
	path := filepath.Join(m.Dir, name)
	if err := errors.Join(os.MkdirAll(m.Dir, 0o755), ensureSubdirectory(filepath.Dir(path))); err != nil {
		return err
	}

	file, err := durable.CreateTemp(filepath.Split(path))
	if err != nil {
		return err
	}

	_, err = file.Write(content)
	if err = errors.Join(err, file.Chmod(0o644), file.Close()); err == nil {
		err = os.Rename(file.Name(), path)
	}
	if err != nil {
		os.Remove(file.Name())
	}

	return err
}
