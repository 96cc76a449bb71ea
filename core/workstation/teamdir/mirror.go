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

// DepotRemote is the depot that keeps a team's directory.
type DepotRemote interface {
	ReadDirectoryPage(ctx context.Context, after, invitation string) (depot.DirectoryPage, error)
	AddToDirectory(ctx context.Context, deposit depot.DirectoryDeposit) error
}

// Mirror syncs a team's directory with the copy in the depot, like git pull and git push (invariants 8 to 10). It only
// moves files; ReadAndVerify decides whether to trust them.
//
// A Mirror is not safe for concurrent use, but several processes can each have their own.
type Mirror struct {
	Dir        string
	LedgerPath string // the path of the private file that stores the ledger
	Outbox     Outbox
	Remote     DepotRemote
	// PrivateKeys returns this workstation's private age key and the team's private keys that it holds. InvitationKey is the age
	// key from an invitation file, or nil.
	PrivateKeys   func() ([]*depot.AgeKey, error)
	InvitationKey *depot.AgeKey

	lastResponse depot.DirectoryPage // the depot's last response, without its packs
}

// syncLedger is this workstation's record of which files the depot has. If it is lost, the next fetch downloads everything
// again.
type syncLedger struct {
	DepotCursor string `json:"cursor"`
	// FileDigests holds the digest of each file that this workstation has uploaded or fetched, by name. LackingAtDepot names those
	// that the depot has since lost.
	FileDigests    map[string]string `json:"files"`
	LackingAtDepot map[string]bool   `json:"lacking"`
	// SealedForKeyTag records, for each fetched change, the tag of the key that it was first encrypted for. adjustUploadSet uses
	// it to avoid uploading the change again under an older key.
	SealedForKeyTag map[string]string `json:"sealed_for"`
	// FetchedBytes is the size of all fetched files.
	FetchedBytes int64 `json:"bytes"`
	// SkippedPackKeys holds the public keys of the packs (uploads) that this workstation could not decrypt. Fetch downloads
	// those packs again once it has the private key.
	SkippedPackKeys map[string]bool `json:"skipped"`
	// LateFetchedFiles names the files that were fetched while this workstation still had files to upload. If one of those uploads
	// removes a member, that member may have signed some of the fetched files in the meantime (see AdoptRemovedKeyChanges).
	LateFetchedFiles []string `json:"late,omitempty"`
	// SettledStamp is the directory's DirStamp from the last time that it was in sync with the depot.
	SettledStamp string `json:"settled"`
}

// ledgerLockTimeout is how long a Mirror waits for the ledger's lock. It is long because the holder may be waiting for the
// user to touch a security key.
const ledgerLockTimeout = 2 * time.Minute

// withLedger loads the ledger and calls "run" while holding its lock. "run" must save any changes itself.
func (m *Mirror) withLedger(ctx context.Context, run func(*syncLedger) error) error {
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

func (m *Mirror) readLedger() *syncLedger {
	l := new(syncLedger)
	err := durable.ReadJSON(m.LedgerPath, l)
	incomplete := l.FileDigests == nil || l.LackingAtDepot == nil || l.SkippedPackKeys == nil || l.SealedForKeyTag == nil
	if err != nil || incomplete {
		return &syncLedger{FileDigests: map[string]string{}, LackingAtDepot: map[string]bool{},
			SkippedPackKeys: map[string]bool{}, SealedForKeyTag: map[string]string{}}
	}
	return l
}

func (m *Mirror) saveLedger(l *syncLedger) error {
	text, err := durable.MarshalUpdate(m.LedgerPath, l)
	if err != nil {
		return err
	}
	return durable.WriteIfChanged(m.LedgerPath, text, 0o600)
}

// readIfMatchesLedger reads a file from the directory. It returns nil if the file is missing or does not match its digest in
// the ledger.
func (m *Mirror) readIfMatchesLedger(l *syncLedger, name string) teamlist.SignedFile {
	f, err := readNormalizedFile(m.Dir, upgradedFileName(name), maxChangeBytes)
	if err != nil || sha256Hex(f) != l.FileDigests[name] {
		return nil
	}
	return f
}

// DepotListDigest returns the digest of the depot's current member list, as of its last response.
func (m *Mirror) DepotListDigest() teamlist.Digest { return teamlist.Digest(m.lastResponse.ListDigest) }

// DepotCursor returns how far this workstation has read in the depot's sequence of uploads.
func (m *Mirror) DepotCursor() string { return m.readLedger().DepotCursor }

// LastKeyEnvelope returns the encrypted keys from the depot's last response: those for m.InvitationKey, or the user's key backup
// if m.InvitationKey is nil.
func (m *Mirror) LastKeyEnvelope() []byte { return m.lastResponse.SealedEnvelope }

// MayUpload reports whether the depot's last response allowed this workstation to upload files.
func (m *Mirror) MayUpload() bool { return m.lastResponse.CallerMayStore }

func (m *Mirror) readDepotPage(ctx context.Context, after string) (packs []json.RawMessage, err error) {
	invitation := KeyBackupEnvelopeName()
	if m.InvitationKey != nil {
		invitation = depot.HashedInvitationName(m.InvitationKey.PublicKey())
	}
	m.lastResponse, err = m.Remote.ReadDirectoryPage(ctx, after, invitation)
	packs = m.lastResponse.Packs
	m.lastResponse.Packs = nil
	return packs, err
}

// IsInSync reports whether the directory and the depot are in sync. It is cheap: it makes at most one request, takes
// no lock, and reads none of the directory's files.
func (m *Mirror) IsInSync(ctx context.Context, v *View) (bool, error) {
	l := m.readLedger()
	if l.SettledStamp != v.DirStamp || m.Outbox.Len() > 0 {
		return false, nil
	}
	packs, err := m.readDepotPage(ctx, l.DepotCursor)
	if err != nil {
		return false, err
	}
	hasNews := len(packs) > 0 || m.lastResponse.CursorRestarted
	return !hasNews && m.DepotListDigest() == v.Chain.CurrentListPin, nil
}

// IsBehind reports whether Fetch would download anything. It is as cheap as IsInSync.
func (m *Mirror) IsBehind(ctx context.Context) (bool, error) {
	packs, err := m.readDepotPage(ctx, m.DepotCursor())
	return len(packs) > 0, err
}

// MarkSynced records that the depot and this view of the directory are in sync.
func (m *Mirror) MarkSynced(ctx context.Context, v *View) error {
	return m.withLedger(ctx, func(l *syncLedger) error {
		l.SettledStamp = v.DirStamp
		if m.Outbox.Len() == 0 {
			l.LateFetchedFiles = nil
		}
		return m.saveLedger(l)
	})
}

// HasFetchedSinceSync reports whether Fetch has run since the last MarkSynced.
func (m *Mirror) HasFetchedSinceSync() bool {
	l := m.readLedger()
	return l.DepotCursor != "" && l.SettledStamp == ""
}

// ResetCursor makes the next Fetch download everything again, which reveals any files that the depot has lost.
func (m *Mirror) ResetCursor(ctx context.Context) error {
	return m.withLedger(ctx, func(l *syncLedger) error {
		l.DepotCursor = ""
		l.SettledStamp = ""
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
	return m.withLedger(ctx, func(l *syncLedger) error {
		for name := range l.FileDigests {
			if !l.LackingAtDepot[name] && m.readIfMatchesLedger(l, name) == nil {
				l.DepotCursor = ""
				break
			}
		}

		ring, err := m.fetchOnce(ctx, l)
		if err == nil && len(ring.privateKeysFor(slices.Collect(maps.Keys(l.SkippedPackKeys)))) > 0 {
			l.DepotCursor = ""
			_, err = m.fetchOnce(ctx, l)
		}

		return err
	})
}

func (m *Mirror) fetchOnce(ctx context.Context, l *syncLedger) (*keyRing, error) {
	packs, err := m.downloadNewPacks(ctx, l)
	if err != nil {
		return nil, err
	}

	ring, err := m.loadKeyRing()
	if err != nil {
		return nil, err
	}

	for _, pack := range packs {
		for name, sealed := range pack.SealedKeys {
			ring.addSealed(name, sealed)
		}
	}

	if m.lastResponse.DirectoryPublicKey != "" && ring.privateKeyFor(m.lastResponse.DirectoryPublicKey) == nil {
		return nil, ErrNoDirectoryKey
	}

	files := map[string]teamlist.SignedFile{}
	for _, pack := range packs {
		l.unpack(pack, ring, files)
	}

	if err := m.writeFetchedFiles(l, files); err != nil {
		return nil, err
	}

	l.SettledStamp = ""
	return ring, m.saveLedger(l)
}

// downloadNewPacks returns all packs (uploads) after the ledger's cursor. It collects them all before any is decrypted, because
// a later pack may contain the key for an earlier one.
func (m *Mirror) downloadNewPacks(ctx context.Context, l *syncLedger) (packs []depot.DirectoryPack, _ error) {
	total := int64(0)
	for {
		texts, err := m.readDepotPage(ctx, l.DepotCursor)
		if err != nil {
			return nil, err
		}

		if m.lastResponse.CursorRestarted || l.DepotCursor == "" {
			clear(l.SkippedPackKeys)
			for name := range l.FileDigests {
				l.LackingAtDepot[name] = true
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

		l.DepotCursor = m.lastResponse.Cursor
		if !m.lastResponse.More {
			return packs, nil
		}
	}
}

// maxCursorOrKeyLen is the maximum length of a cursor or a public key.
const maxCursorOrKeyLen = 100

func (m *Mirror) loadKeyRing() (*keyRing, error) {
	keys, err := m.PrivateKeys()
	return newKeyRing(m.Dir, slices.Concat(keys, m.openInvitationEnvelope())), err
}

// openInvitationEnvelope decrypts the private keys that the depot's last response held for m.InvitationKey.
func (m *Mirror) openInvitationEnvelope() []*depot.AgeKey {
	if m.InvitationKey == nil {
		return nil
	}
	text, _ := m.InvitationKey.Open(m.lastResponse.SealedEnvelope) // a missing envelope has no keys
	return parsePrivateKeys(text)
}

// TeamKeysFromInvitation returns the team's private keys that this workstation received through its invitation.
func (m *Mirror) TeamKeysFromInvitation(a *AcceptedState) []*depot.AgeKey {
	isTeamKey := map[string]bool{}
	for _, list := range a.Chain.listsInForce.Lists() {
		isTeamKey[list.TeamAgeKey] = true
	}
	return slices.DeleteFunc(m.openInvitationEnvelope(), func(key *depot.AgeKey) bool { return !isTeamKey[key.PublicKey()] })
}

// unpack adds a pack's files to "into", skipping any whose name does not match its content. If the ring cannot decrypt
// the pack's changes, unpack notes that in l.SkippedPackKeys.
func (l *syncLedger) unpack(pack depot.DirectoryPack, ring *keyRing, into map[string]teamlist.SignedFile) {
	add := func(files map[string][]byte, subs ...string) {
		for name, f := range files {
			isWanted := slices.Contains(subs, filepath.Dir(name)) && into[name] == nil
			if isWanted && nameMatchesContent(name, f) && slices.Equal(normalizeText(f), f) {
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

	key := ring.privateKeyFor(pack.RecipientKey)
	if key == nil {
		l.SkippedPackKeys[pack.RecipientKey] = true
		return
	}

	var changes map[string][]byte
	if text, err := key.Open(pack.SealedFiles); err == nil && json.Unmarshal(text, &changes) == nil {
		add(changes, SettingsDir, MachinesDir, ImagesDir)
	}

	for name := range changes {
		if into[name] != nil && l.SealedForKeyTag[name] == "" {
			l.SealedForKeyTag[name] = ageKeyTag(pack.RecipientKey)
		}
	}
}

// writeFetchedFiles writes fetched files into the directory. It writes member lists last, so that a concurrent command never sees a
// new list without the changes that accompany it.
func (m *Mirror) writeFetchedFiles(l *syncLedger, files map[string]teamlist.SignedFile) error {
	var others, lists []string
	ownChangeWaits := m.Outbox.Len() > 0
	if !ownChangeWaits {
		l.LateFetchedFiles = nil
	}

	for name, f := range files {
		if l.FileDigests[name] == "" {
			l.FileDigests[name] = sha256Hex(f)
			if ownChangeWaits {
				l.LateFetchedFiles = append(l.LateFetchedFiles, name)
			}
			l.FetchedBytes += int64(len(f))
		}

		if l.FileDigests[name] != sha256Hex(f) {
			continue
		}

		delete(l.LackingAtDepot, name)
		switch {
		case m.readIfMatchesLedger(l, name) != nil:
		case filepath.Dir(name) == ListsDir:
			lists = append(lists, name)
		default:
			others = append(others, name)
		}
	}

	if l.FetchedBytes > depot.MaxDirectoryBytes || len(l.FileDigests) > maxFiles {
		return errDirectoryTooLarge
	}

	for _, name := range append(others, lists...) {
		if err := m.writeFileNoFsync(toUpgradedFile(name, files[name])); err != nil {
			return err
		}
	}

	return nil
}

// writeFileNoFsync writes a fetched file without fsync. If a crash loses the file, the next Fetch notices and downloads it
// again.
func (m *Mirror) writeFileNoFsync(name string, content []byte) error {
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
