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
)

// Errors of Mirror.Upload.
var (
	ErrUnacceptedDepotList = errors.New("the depot has a member list that this workstation has not accepted")
	ErrForeignList         = errors.New("the directory contains a member list that came from neither this workstation nor the depot")
	// ErrDepotFarBehind means that the depot's member list is outdated, and the missing files do not fit into one upload.
	// The caller must first send it Mirror.UploadableLists separately.
	ErrDepotFarBehind = errors.New("the depot is missing many of the team's member lists")
)

// packBytes is the size, in bytes, at which splitIntoDeposits starts a new pack (upload).
const packBytes = 4 << 20

// UploadableLists returns the member lists and additions that this workstation may upload: the newest list that it wrote or
// fetched itself, and all earlier lists. A list that reached the directory some other way, such as a git branch, is not
// uploaded (invariant 9). "a" must come from ReadAndVerify.
func (m *Mirror) UploadableLists(a *AcceptedState) (*teamlist.Membership, error) {
	waiting, err := m.Outbox.files()
	if err != nil {
		return nil, err
	}
	return m.uploadableLists(a, m.readLedger(), waiting)
}

func (m *Mirror) uploadableLists(a *AcceptedState, l *syncLedger, waiting map[string]teamlist.SignedFile) (*teamlist.Membership, error) {
	isOwn := func(name string) bool { return waiting[name] != nil || l.FileDigests[name] != "" }
	var additions []teamlist.SignedFile
	for name, f := range a.Chain.SignedFilesByPath {
		if filepath.Dir(name) == PeopleDir && isOwn(name) {
			additions = append(additions, f)
		}
	}

	for _, list := range slices.Backward(a.Chain.listsInForce.Lists()) {
		if list.DirectoryCarrier != teamlist.CarrierDepot {
			continue
		}
		if isOwn(chainListFileName(list)) || list.Digest == m.DepotListDigest() {
			own, _ := a.Chain.listChain.MembershipAt(list, additions)
			return own, nil
		}
	}

	return nil, ErrUnacceptedDepotList
}

// Upload uploads the files in the outbox, any files that the depot has lost, and the encrypted keys for invitations that
// the depot is missing. It reports whether it sent anything. Call Fetch and then ReadAndVerify first, and pass
// ReadAndVerify's result as "a".
func (m *Mirror) Upload(ctx context.Context, a *AcceptedState) (sent bool, err error) {
	err = m.withLedger(ctx, func(l *syncLedger) error {
		deposits, planErr := m.planDeposits(a, l)
		for _, d := range deposits {
			if err := m.sendDeposit(ctx, l, d); err != nil {
				return err
			}
			sent = true
		}
		return planErr
	})
	return sent, err
}

// plannedDeposit is the content of one upload, before encryption.
type plannedDeposit struct {
	list      *teamlist.SignedList // nil if it has only additions
	files     map[string]teamlist.SignedFile
	envelopes []depot.KeyEnvelope
}

// planDeposits decides what Upload uploads.
//
// If the depot has a member list that this workstation has not accepted, it returns ErrUnacceptedDepotList, but still plans to
// upload the files in people/. They include this workstation's public key, without which no colleague could encrypt the
// team's keys for it.
func (m *Mirror) planDeposits(a *AcceptedState, l *syncLedger) ([]plannedDeposit, error) {
	files, err := m.Outbox.files()
	if err != nil {
		return nil, err
	}

	own, err := m.uploadableLists(a, l, files)
	if err != nil || !own.IsCurrentOrAncestor(m.DepotListDigest()) {
		maps.DeleteFunc(files, func(name string, _ teamlist.SignedFile) bool { return filepath.Dir(name) != PeopleDir })
		return splitIntoDeposits(nil, files), ErrUnacceptedDepotList
	}

	if own.CurrentList.Digest != a.View.Chain.CurrentListPin {
		return nil, ErrForeignList
	}

	m.adjustUploadSet(l, own, files)
	deposits := splitIntoDeposits(own.CurrentList, files)
	if len(deposits) > 1 && own.CurrentList.Digest != m.DepotListDigest() {
		return nil, ErrDepotFarBehind
	}

	served := m.lastResponse.ServedInvitations
	if m.lastResponse.DirectoryPublicKey != own.CurrentList.DirectoryAgeKey {
		served = nil
	}

	ring, err := m.loadKeyRing()
	if err != nil {
		return nil, err
	}

	envelopes, err := a.sealMissingEnvelopes(ring, served, time.Now())
	if len(deposits) == 0 && len(envelopes) > 0 {
		deposits = []plannedDeposit{{list: own.CurrentList}}
	}
	if len(deposits) > 0 {
		deposits[0].envelopes = envelopes
	}

	return deposits, err
}

// adjustUploadSet edits "files", which starts as the outbox's content, into the set to upload. It adds what the depot is
// missing, and drops what the depot already has.
func (m *Mirror) adjustUploadSet(l *syncLedger, own *teamlist.Membership, files map[string]teamlist.SignedFile) {
	// Upload a lost change again only if it arrived under a key that we know to be current or older. A dishonest depot
	// could send us a newer change while hiding the member list that removed someone. Re-encrypting that change with
	// our outdated key would reveal it to the removed member.
	isEarlierKey := map[string]bool{"": true}
	for _, list := range own.Lists() {
		isEarlierKey[ageKeyTag(list.DirectoryAgeKey)] = true
	}

	for name := range l.LackingAtDepot {
		if f := m.readIfMatchesLedger(l, name); f != nil && isEarlierKey[l.SealedForKeyTag[name]] {
			files[name] = f
		}
	}

	for name, f := range files {
		isStored := l.FileDigests[name] != "" && !l.LackingAtDepot[name]
		if isStored || (filepath.Dir(name) == ListsDir && !own.IsCurrentOrAncestor(f.TextDigest())) {
			delete(files, name)
			os.Remove(m.Outbox.path(name)) // on an error, the next command tries again
		}
	}

	for _, list := range own.Lists() {
		if name := chainListFileName(list); l.DepotCursor != "" && l.FileDigests[name] == "" {
			files[name] = list.File
		}
	}

	for _, f := range own.UpdateSince(m.DepotListDigest()).Lists {
		files[chainListFileName(own.List(f.TextDigest()))] = f
	}
}

// splitIntoDeposits splits files into uploads of about packBytes each. Member lists go last, so that no workstation fetches a list
// before the changes that accompany it.
func splitIntoDeposits(list *teamlist.SignedList, files map[string]teamlist.SignedFile) (deposits []plannedDeposit) {
	size := packBytes
	sorted := slices.Sorted(maps.Keys(files))
	for _, sub := range []string{KeysDir, SettingsDir, MachinesDir, ImagesDir, PeopleDir, ListsDir} {
		for _, name := range sorted {
			if filepath.Dir(name) != sub {
				continue
			}
			if size >= packBytes {
				deposits = append(deposits, plannedDeposit{list: list, files: map[string]teamlist.SignedFile{}})
				size = 0
			}
			deposits[len(deposits)-1].files[name] = files[name]
			size += len(files[name])
		}
	}

	return deposits
}

func (m *Mirror) sendDeposit(ctx context.Context, l *syncLedger, planned plannedDeposit) error {
	deposit, err := planned.seal()
	if err != nil {
		return err
	}

	if err := m.Remote.AddToDirectory(ctx, deposit); err != nil {
		return err
	}

	for name, f := range planned.files {
		l.FileDigests[name] = sha256Hex(f)
		delete(l.LackingAtDepot, name)
	}

	if err := m.saveLedger(l); err != nil {
		return err
	}

	for name := range planned.files {
		os.Remove(m.Outbox.path(name)) // on an error, adjustUploadSet removes it later
	}

	return nil
}

func (p plannedDeposit) seal() (depot.DirectoryDeposit, error) {
	deposit := depot.DirectoryDeposit{Envelopes: p.envelopes}
	if p.list != nil {
		deposit.ListDigest = string(p.list.Digest)
	}
	if len(p.files) == 0 {
		return deposit, nil
	}

	in := func(subs ...string) map[string][]byte {
		files := map[string][]byte{}
		for name, f := range p.files {
			if slices.Contains(subs, filepath.Dir(name)) {
				files[name] = f
			}
		}
		return files
	}

	deposit.Pack = &depot.DirectoryPack{MemberLists: in(ListsDir), KeyAdditions: in(PeopleDir), SealedKeys: in(KeysDir)}
	changes := in(SettingsDir, MachinesDir, ImagesDir)
	if len(changes) == 0 {
		return deposit, nil
	}

	text, err := json.Marshal(changes)
	if err != nil {
		return deposit, err
	}

	deposit.Pack.RecipientKey = p.list.DirectoryAgeKey
	deposit.Pack.SealedFiles, err = depot.Seal([]string{p.list.DirectoryAgeKey}, text)
	return deposit, err
}

// UnsentUnqueuedFiles returns the files that this workstation has accepted, but that are neither in the depot nor in the outbox.
func (m *Mirror) UnsentUnqueuedFiles(a *AcceptedState) map[string]teamlist.SignedFile {
	l := m.readLedger()
	strays := maps.Clone(a.Chain.SignedFilesByPath)
	maps.DeleteFunc(strays, func(name string, f teamlist.SignedFile) bool {
		_, err := os.Lstat(m.Outbox.path(name))
		return l.FileDigests[name] != "" || err == nil || !nameMatchesContent(name, f)
	})
	return strays
}
