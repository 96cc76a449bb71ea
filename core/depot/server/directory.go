package server

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
)

// Directories lie among the shelves, under paths that no request can name:
//
//	packs/SHELF/NUMBER-RANDOM            the name is the cursor, so a restored depot does not know a later one
//	envelopes/SHELF/INVITATION/FOR.KEY   for one SSH key, under one key of the directory
//	envelopes/SHELF/INVITATION/used      until the invitation would have ended
func packsPrefix(shelf string) string     { return "packs/" + shelf + "/" }
func envelopesPrefix(shelf string) string { return "envelopes/" + shelf + "/" }

const (
	usedInvitationMark = "used"
	maxEnvelope        = 1 << 20 // bytes
)

func (t *verifiedTeam) envelopePrefix(invitation, fingerprint string) string {
	return fmt.Sprintf("%s%s/%x.", envelopesPrefix(t.shelfID), invitation, sha256.Sum256([]byte(fingerprint)))
}

var errListMismatch = refusal{http.StatusConflict, "it has a different version of the team's member list; run the command again"}

func (s *Server) serveDirectoryPage(w http.ResponseWriter, r *http.Request) error {
	if _, _, err := s.authenticatePass(r); err != nil { // an unauthenticated caller does not get the lock
		return err
	}

	page, packs, err := s.newDirectoryPage(r)
	if err != nil {
		return err
	}

	size := 0
	for _, l := range packs {
		page.More = size >= depot.DirectoryPageBytes
		if page.More {
			break
		}

		pack, err := s.shelves.read(l.Path, s.now())
		if err != nil {
			return err
		}
		if json.Valid(pack) { // fleet team save --all stores the files of a damaged one
			page.Packs = append(page.Packs, pack)
		}

		page.Cursor = l.baseName()
		size += len(pack)
	}

	w.Header().Set("Content-Type", "application/json")
	return json.NewEncoder(w).Encode(page)
}

// newDirectoryPage returns a page without its packs, and the packs that the caller lacks. It sees no half of a deposit.
func (s *Server) newDirectoryPage(r *http.Request) (page depot.DirectoryPage, packs []objectMeta, err error) {
	s.membershipMu.Lock()
	defer s.membershipMu.Unlock()

	team, key, err := s.authenticatePass(r)
	if err != nil {
		return page, nil, err
	}

	page = depot.DirectoryPage{ListDigest: string(team.CurrentList.Digest), DirectoryPublicKey: team.CurrentList.DirectoryAgeKey,
		CallerMayStore: key.Kind() == wire.SignerFull}
	packs = s.shelves.listAll(packsPrefix(team.shelfID), s.now())
	after := r.URL.Query().Get("after")
	known := slices.IndexFunc(packs, func(l objectMeta) bool { return l.baseName() == after })
	page.CursorRestarted = known < 0
	if !page.CursorRestarted {
		page.Cursor = after
	}

	own := team.envelopePrefix(r.URL.Query().Get("invitation"), key.Fingerprint)
	for _, l := range s.shelves.listAll(envelopesPrefix(team.shelfID), s.now()) {
		showsUsedInvitation := l.baseName() == usedInvitationMark || strings.HasSuffix(l.Path, "."+page.DirectoryPublicKey)
		if page.CallerMayStore && showsUsedInvitation {
			invitation, _, _ := strings.Cut(strings.TrimPrefix(l.Path, envelopesPrefix(team.shelfID)), "/")
			page.ServedInvitations = append(page.ServedInvitations, invitation)
		}
		if strings.HasPrefix(l.Path, own) {
			page.SealedEnvelope, err = s.shelves.read(l.Path, s.now())
		}
	}

	return page, packs[known+1:], err
}

// storeDirectoryDeposit stores the list last. After a crash before that, the members get the pack, and store its list again.
func (s *Server) storeDirectoryDeposit(w http.ResponseWriter, r *http.Request) error {
	if _, _, err := s.authorizeDirectoryWrite(r); err != nil {
		return err
	}

	var deposit depot.DirectoryDeposit
	if json.NewDecoder(io.LimitReader(uploadReader{r.Body, newIdleDeadline(w)}, depot.MaxDepositBytes)).Decode(&deposit) != nil {
		return errNotValid
	}

	s.membershipMu.Lock()
	defer s.membershipMu.Unlock()

	team, signer, err := s.authorizeDirectoryWrite(r) // the upload can have outlasted the key
	if err != nil {
		return err
	}

	next, err := team.withDeposit(deposit)
	if err != nil {
		return err
	}

	if deposit.Pack != nil {
		if err := s.appendDirectoryPack(team, signer, deposit.Pack); err != nil {
			return err
		}
	}

	for _, e := range deposit.Envelopes {
		if err := s.replaceEnvelope(next, signer, e); err != nil {
			return err
		}
	}

	if next.CurrentList.Digest == team.CurrentList.Digest && len(next.Keys) == len(team.Keys) {
		return nil
	}

	return s.storeMemberList(next.TeamListWithUpdate(next.InitialUpdate()), signer)
}

func (s *Server) authorizeDirectoryWrite(r *http.Request) (team *verifiedTeam, fingerprint string, err error) {
	team, key, err := s.authenticatePass(r)
	if err == nil && key.Kind() != wire.SignerFull {
		err = refusal{http.StatusForbidden, "a limited key cannot change the team's directory"}
	}
	return team, key.Fingerprint, err
}

// withDeposit returns the team after a deposit, or a refusal unless the deposit continues the team's list.
func (t *verifiedTeam) withDeposit(deposit depot.DirectoryDeposit) (*verifiedTeam, error) {
	var pack depot.DirectoryPack
	if deposit.Pack != nil {
		pack = *deposit.Pack
	}

	update := teamlist.Update{FirstListDigest: t.CurrentList.FirstListDigest(), HeadDigest: teamlist.Digest(deposit.ListDigest),
		Lists: toListFiles(pack.MemberLists), Additions: toListFiles(pack.KeyAdditions)}
	if deposit.ListDigest == "" && len(pack.SealedKeys)+len(pack.SealedFiles)+len(deposit.Envelopes) == 0 {
		update.HeadDigest = t.CurrentList.Digest
	}

	next, err := t.WithUpdate(update, nil)
	switch {
	case err != nil || next.CurrentList.Digest != update.HeadDigest || next.CurrentList.DirectoryCarrier != teamlist.CarrierDepot:
	case len(pack.SealedFiles) > 0 && pack.RecipientKey != next.CurrentList.DirectoryAgeKey:
	case slices.ContainsFunc(update.Lists, func(f teamlist.SignedFile) bool { return !next.IsCurrentOrAncestor(f.TextDigest()) }):
	default:
		return &verifiedTeam{next, t.shelfID}, nil
	}

	return nil, errListMismatch
}

func toListFiles(named map[string][]byte) (files []teamlist.SignedFile) {
	for _, name := range slices.Sorted(maps.Keys(named)) {
		files = append(files, named[name])
	}
	return files
}

func (s *Server) appendDirectoryPack(team *verifiedTeam, signer string, pack *depot.DirectoryPack) error {
	text, err := json.Marshal(pack)
	if err != nil {
		return err
	}

	number := 0
	total := depot.QuotaCost(int64(len(text)))
	for _, l := range s.shelves.listAll(packsPrefix(team.shelfID), s.now()) {
		digits, _, _ := strings.Cut(l.baseName(), "-")
		number, _ = strconv.Atoi(digits) // the depot has chosen the name
		total += depot.QuotaCost(l.Size)
	}

	limit := int64(depot.MaxDirectoryBytes)
	isAdmin := team.CurrentList.IsAdmin(signer)
	if !isAdmin { // a member cannot use up the space for her own removal
		limit -= limit / 4
	}
	if total > limit || len(text) > depot.MaxDepositBytes {
		return refusal{http.StatusRequestEntityTooLarge, fmt.Sprintf("the team's directory is too large (limit %d MiB)", limit>>20)}
	}

	return s.storeDirectoryObject(objectMeta{Path: fmt.Sprintf("%s%010d-%s", packsPrefix(team.shelfID), number+1, rand.Text()), Signer: signer}, text, isAdmin)
}

// storeDirectoryObject stores a part of a directory. It can use the last tenth of the depot, so that files do not hold a
// removal back.
func (s *Server) storeDirectoryObject(l objectMeta, content []byte, byAdmin bool) error {
	l.Size = int64(len(content))
	l.StoredAt = s.now().UTC()
	put := func() error {
		return s.shelves.putWithinQuota(quota{s.slotStore.limitBytes, errMaxGiB}, l, bytes.NewReader(content))
	}
	return s.refusalForPut(s.slotStore.emergencyReserve.retryOnFullDisk(len(content), byAdmin, put))
}

func (s *Server) replaceEnvelope(team *verifiedTeam, signer string, e depot.KeyEnvelope) error {
	if !isDigest(e.InvitationName) || len(e.SealedTeamKeys) > maxEnvelope {
		return errNotValid
	}
	if _, used := s.shelves.firstWithPrefix(envelopesPrefix(team.shelfID)+e.InvitationName+"/"+usedInvitationMark, s.now()); used {
		return nil
	}
	prefix := team.envelopePrefix(e.InvitationName, e.ForFingerprint)
	if err := s.removeShelfObjects(s.shelves.listAll(prefix, s.now())); err != nil {
		return err
	}
	meta := objectMeta{Path: prefix + team.CurrentList.DirectoryAgeKey, Until: e.Until, Signer: signer}
	return s.storeDirectoryObject(meta, e.SealedTeamKeys, team.CurrentList.IsAdmin(signer))
}

func (s *Server) consumeInvitationEnvelopes(_ http.ResponseWriter, r *http.Request) error {
	team, signer, err := s.authorizeDirectoryWrite(r)
	if err != nil {
		return err
	}

	s.membershipMu.Lock()
	defer s.membershipMu.Unlock()

	own, found := s.shelves.firstWithPrefix(team.envelopePrefix(r.PathValue("name"), signer), s.now())
	if !found {
		return nil
	}

	prefix := strings.TrimSuffix(own.Path, own.baseName())
	if err := s.storeDirectoryObject(objectMeta{Path: prefix + usedInvitationMark, Until: own.Until, Signer: signer}, nil, false); err != nil {
		return err
	}

	return s.removeShelfObjects(slices.DeleteFunc(s.shelves.listAll(prefix, s.now()), func(l objectMeta) bool { return l.baseName() == usedInvitationMark }))
}

func (s *Server) removeShelfObjects(labels []objectMeta) error {
	for _, l := range labels {
		if err := s.shelves.remove(l.Path, func(objectMeta) bool { return true }); err != nil {
			return err
		}
	}
	return nil
}
