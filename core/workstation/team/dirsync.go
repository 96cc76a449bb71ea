package team

import (
	"context"
	"errors"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/teamdir"
)

// mirror is a teamdir.Mirror with its connection. The caller must close it.
type mirror struct {
	teamdir.Mirror
	depot.BuiltIn
	depotLocation depot.Location
}

// openMirror prepares to sync a team's directory with the depot, but does not connect yet. If deps has no plane,
// as during a first login, the mirror starts without the team's private keys.
func openMirror(deps Deps, team, dir string, at depot.Location) (*mirror, error) {
	state, err := deps.Dirs.TeamStateDir(team)
	if err != nil {
		return nil, err
	}

	m := &mirror{Dir: dir, LedgerPath: filepath.Join(state, localstate.TeamLedgerFile), Outbox: outboxInStateDir(state)}
	m.PrivateKeys = func() ([]*depot.AgeKey, error) {
		if deps.Plane == nil {
			return localDecryptionKeys(deps.Dirs, nil)
		}
		return localDecryptionKeys(deps.Dirs, deps.Plane.Team())
	}

	if m.InvitationKey, err = deps.Dirs.InvitationKey(team); err != nil {
		return nil, err
	}
	if m.Pass, err = deps.Dirs.TeamDepotPass(team, deps.signFunc(wire.NamespacePass)); err != nil {
		return nil, err
	}

	m.depotLocation = at
	m.Client = deps.DepotClient(at)
	m.Remote = m.BuiltIn
	return m, nil
}

func (deps Deps) signFunc(namespace string) func(message []byte) ([]byte, error) {
	return func(message []byte) ([]byte, error) {
		defer deps.SigningKey.Close()
		return deps.SigningKey.Sign(message, namespace)
	}
}

func outboxInStateDir(state string) teamdir.Outbox {
	return teamdir.Outbox(filepath.Join(state, localstate.TeamOutboxDir))
}

// CountPendingUploads returns the number of files that this workstation has written but not yet uploaded to the depot.
func CountPendingUploads(dirs localstate.Dirs, v *teamdir.View) int {
	if !v.Mode().InDepot() {
		return 0
	}
	state, err := dirs.TeamStateDir(v.MemberList.TeamID)
	if err != nil {
		return 0 // the workstation cannot have written any
	}
	return outboxInStateDir(state).Len()
}

// IsListPendingUpload reports whether this workstation wrote a member list and has not uploaded it to the depot yet.
func IsListPendingUpload(dirs localstate.Dirs, list *teamlist.SignedList) bool {
	state, err := dirs.TeamStateDir(list.TeamID)
	return err == nil && outboxInStateDir(state).HasList(list)
}

// SyncDirectory syncs the team's directory with the depot in both directions. It does nothing for a team that uses git. It
// takes the editor's lock, so the caller must not have an Editor open.
func SyncDirectory(ctx context.Context, deps Deps) error {
	v := deps.Plane.Team()
	if !v.Mode().InDepot() {
		return nil
	}

	at := v.Settings.Depot.Location()
	// If the user just ran fleet depot use, sync with the new depot, because the old one may no longer exist.
	if chosen, _ := deps.Dirs.SavedDepotLocation(); chosen != nil && chosen.Bucket == "" && deps.Plane.TeamChangeQueue().Has(localstate.DepotChange) {
		at = *chosen
	}

	err := SyncDirectoryAt(ctx, deps, at)
	if now := deps.Plane.Team(); now.Mode().InDepot() && *now.Settings.Depot != *v.Settings.Depot {
		// The exchange showed that the team has moved to another depot.
		return SyncDirectoryAt(ctx, deps, now.Settings.Depot.Location())
	}

	return err
}

// ResyncAllFiles is like SyncDirectory, but compares every file instead of only the new ones. It repairs a depot that has lost
// files.
func ResyncAllFiles(ctx context.Context, deps Deps) error {
	if !deps.Plane.Membership().SyncsThroughDepot() {
		return nil
	}

	v := deps.Plane.Team()
	m, err := openMirror(deps, v.MemberList.TeamID, v.Dir, v.Settings.Depot.Location())
	if err != nil {
		return err
	}
	defer m.Close()

	if err := m.queueOwnUnsentFiles(ctx, deps); err != nil {
		return err
	}
	if err := m.ResetCursor(ctx); err != nil {
		return err
	}

	return SyncDirectory(ctx, deps)
}

// maxSyncRounds limits the rounds of one exchange. It is enough to initialize a new depot, retry twice after
// colleagues' concurrent uploads, and read back the result.
const maxSyncRounds = 6

// SyncDirectoryAt is SyncDirectory with a given depot.
func SyncDirectoryAt(ctx context.Context, deps Deps, at depot.Location) error {
	for range maxSyncRounds {
		if again, err := syncOnce(ctx, deps, at); !again || err != nil {
			return wrapSyncError(err)
		}
	}
	return fault.New(fault.Refused, "depot_refused", "the depot is not retaining the files that this workstation uploads").
		WithSteps(remedy.Fix("to try again, run", "team", "status"))
}

// syncOnce fetches and uploads once. It reports whether another round is needed, usually because the depot's
// content changed.
func syncOnce(ctx context.Context, deps Deps, at depot.Location) (again bool, err error) {
	v := deps.Plane.Team()
	m, err := openMirror(deps, v.MemberList.TeamID, v.Dir, at)
	if err != nil {
		return false, err
	}
	defer m.Close()

	if m.lacksDirectoryKey(deps) {
		return false, nil
	}

	earlierPass := m.Pass.Token.Digest()
	current, err := m.IsInSync(ctx, v)
	if current {
		m.reconcileKeyBackup(ctx, deps)
		return false, nil
	}
	if err == nil {
		err = m.Fetch(ctx)
	}

	lacksLists := depot.HasStatus(err, depot.StatusNoTeam) || depot.HasStatus(err, http.StatusForbidden)
	if err != nil && !lacksLists && !errors.Is(err, teamdir.ErrNoDirectoryKey) {
		return false, err
	}

	editor, openErr := OpenEditor(ctx, deps)
	if openErr != nil {
		return false, openErr
	}
	defer editor.Close()

	if lacksLists {
		if sendErr := m.sendMissingLists(ctx, editor); sendErr == nil || depot.HasStatus(err, depot.StatusNoTeam) {
			return true, sendErr
		}
		return false, err
	}

	cannotStore := !m.MayUpload() && m.Outbox.Len() > 0
	usesStoredPass := m.Pass.Token.Digest() == earlierPass
	if cannotStore && usesStoredPass && !deps.Plane.Login().HasLimitedKey() {
		return true, m.Pass.SaveToken(secret.Text{}) // the stored pass may be a limited key's, so discard it and retry
	}

	again, storeErr := m.mergeAndUpload(ctx, editor)
	if err == nil {
		err = storeErr
	}
	if again || err != nil {
		return again, err
	}

	if strays := len(m.UnsentUnqueuedFiles(editor.Accepted)); strays > 0 {
		deps.Notef("fleet: the depot is missing %s in %s; whoever signed them can upload them with: fleet team save --all",
			phrase.CountWithNoun(strays, "file", "files"), v.Dir)
	}

	m.reconcileKeyBackup(ctx, deps)
	return false, m.MarkSynced(ctx, &editor.Accepted.View)
}

// lacksDirectoryKey reports whether this workstation has no key that could decrypt the depot's copy, and so must rely on
// its local files. A CI job with a git checkout and no invitation is an example.
func (m *mirror) lacksDirectoryKey(deps Deps) bool {
	if m.InvitationKey != nil || localstate.Exists(m.LedgerPath) || m.Outbox.Len() > 0 {
		return false
	}
	computer, err := deps.Dirs.LoadOrCreateDepotKey()
	return err == nil && !slices.Contains(deps.Plane.Team().WorkstationAgeKeys(), computer.PublicKey())
}

// mergeAndUpload uploads this workstation's changes after a fetch, if the depot allows it to upload. It reports whether the
// depot's content has changed, through this upload or a colleague's, so that the caller must fetch again.
func (m *mirror) mergeAndUpload(ctx context.Context, editor *Editor) (changed bool, err error) {
	if !m.MayUpload() {
		return false, nil
	}

	if race := m.FindConcurrentListEdit(editor.Accepted, time.Now().UTC().Truncate(time.Millisecond)); race != nil {
		if err := editor.mergeRacedList(ctx, race); err != nil {
			return false, err
		}
	}

	if err := m.adoptRemovedKeyChanges(ctx, editor); err != nil {
		return false, err
	}

	if editor.checkListUnambiguous() == nil && editor.Accepted.Chain.ListsToSend.IsCurrentOrAncestor(m.DepotListDigest()) {
		if err := editor.addAndShareKeys(ctx, m.TeamKeysFromInvitation(editor.Accepted)); err != nil {
			return false, err
		}
	}

	changed, err = m.Upload(ctx, editor.Accepted)
	switch {
	case errors.Is(err, teamdir.ErrDepotFarBehind):
		return true, m.sendMissingLists(ctx, editor)
	case depot.HasStatus(err, http.StatusConflict): // a colleague uploaded first, so fetch and retry
		return true, nil
	}

	return changed, err
}

func (m *mirror) adoptRemovedKeyChanges(ctx context.Context, editor *Editor) error {
	adopted, err := m.AdoptRemovedKeyChanges(editor.Writer)
	if len(adopted) == 0 {
		return err
	}
	editor.deps.Notef("fleet: you also vouch for these files, which a removed key uploaded before the depot learned of its removal: %s",
		phrase.JoinNamesTruncated(adopted))
	return editor.rereadAfterWrite(ctx, err)
}

// queueOwnUnsentFiles queues for upload the files that the user signed but that never reached the depot, for example because
// the team still used git at the time.
func (m *mirror) queueOwnUnsentFiles(ctx context.Context, deps Deps) error {
	editor, err := OpenSigningEditor(ctx, deps)
	if err != nil {
		return err
	}
	defer editor.Close()

	for name, f := range m.UnsentUnqueuedFiles(editor.Accepted) {
		if signer, _ := f.VerifySignature(); signer != editor.signerFingerprint {
			continue
		}
		if err := m.Outbox.Add(name, f); err != nil {
			return err
		}
	}

	return nil
}

// sendMissingLists sends the member lists to a depot that is new or many lists behind. The depot must already accept the
// user's key.
func (m *mirror) sendMissingLists(ctx context.Context, editor *Editor) error {
	own, err := m.UploadableLists(editor.Accepted)
	if err != nil {
		return err
	}

	state, err := m.TeamState(ctx, own.CurrentList.TeamID)
	if err != nil {
		return err
	}

	atDepot := teamlist.Digest(state.ListDigest)
	isUnknown := atDepot != "" && !own.IsCurrentOrAncestor(atDepot)
	if isUnknown || atDepot == own.CurrentList.Digest {
		return teamdir.ErrUnacceptedDepotList
	}

	delivery := ListDelivery{FullList: own.TeamListWithUpdate(own.InitialUpdate()), ListChain: own}
	for _, text := range delivery.UpdateMessages(atDepot) {
		if err := m.SendMemberList(ctx, text, editor.deps.signFunc(wire.NamespaceDepotTeam)); err != nil {
			return err
		}
	}

	return nil
}

// addAndShareKeys encrypts the team's private keys for the member workstations that do not have them yet. "further" holds
// keys that this workstation just obtained from an invitation or a key backup.
func (e *Editor) addAndShareKeys(ctx context.Context, further []*depot.AgeKey) error {
	for _, private := range further {
		if !slices.ContainsFunc(e.TeamKeys, func(known *depot.AgeKey) bool { return known.PublicKey() == private.PublicKey() }) {
			e.TeamKeys = append(e.TeamKeys, private)
		}
	}
	sealed, err := e.ShareTeamKeys(false)
	if sealed == 0 {
		return err
	}
	return e.rereadAfterWrite(ctx, err)
}

// mergeRacedList merges this workstation's new member list with one that a colleague uploaded first. Machines may already
// have either list, and accept only its descendants, so the merged list names both as parents.
func (e *Editor) mergeRacedList(ctx context.Context, race *teamdir.ConcurrentListEdit) error {
	colleague := e.Accepted.View.SignerName(race.Theirs.SignerFingerprint)
	if len(race.ContestedMembers) > 0 {
		return fault.New(fault.Refused, CodeForked, "%s changed the member list at the same time, and both changes affect %s",
			colleague, strings.Join(race.ContestedMembers, ", ")).
			WithSteps(remedy.Fix("to review and merge both changes, run", "team", "merge"))
	}

	if err := e.loadSigningMember(); err != nil {
		return err
	}

	replaced, err := e.Writer.WriteMergedList([]*teamlist.SignedList{race.Ours, race.Theirs}, race.MergedRoster)
	if err != nil {
		return wrapListError(err)
	}

	e.deps.Notef("fleet: %s changed the member list at the same time; the next list merges both changes", colleague)
	return e.acceptWrittenList(ctx, replaced)
}

// CodeForked means that the member list has forked, and a user must merge the branches.
const CodeForked = "team_forked"

func wrapSyncError(err error) error {
	switch {
	case errors.Is(err, teamdir.ErrNoDirectoryKey):
		return fault.New(fault.Refused, "no_team_key", "%w", err).
			WithSteps(remedy.Fix("a member's workstation receives it when the administrator who last changed the member list next runs a command; a limited key needs a new file from fleet team add --invite"))
	case errors.Is(err, teamdir.ErrForeignList):
		return fault.New(fault.Refused, "team_invalid", "%w", err).
			WithSteps(
				remedy.Fix("whoever signed it can upload it with", "team", "save", "--all"),
				remedy.Remove("if the team rejected it, remove its file, and run this before you join again", "team", "forget").
					Destroying("this workstation's record of the team"),
			)
	case errors.Is(err, teamdir.ErrUnacceptedDepotList):
		return fault.New(fault.Refused, "team_list_older", "%w", err).WithSteps(remedy.Fix("an administrator can fetch and merge it with", "team", "merge"))
	}

	return localstate.WrapDepotError(err)
}

// chooseCarrier decides whether git or the depot will distribute a team's directory. It picks git if the user asked for
// it, or if "at" is nil or a bucket. A built-in depot that is merely unreachable is still chosen, and gets the
// files later.
func chooseCarrier(ctx context.Context, deps Deps, at *depot.Location) (teamlist.Carrier, error) {
	if deps.PrefersGit || at == nil || at.Bucket != "" {
		return teamlist.CarrierGit, nil
	}

	client := depot.BuiltIn{Client: deps.DepotClient(*at)}
	defer client.Close()

	if _, err := client.TeamState(ctx, "none"); errors.Is(err, depot.ErrTooOld) {
		return "", localstate.WrapDepotError(err)
	}
	return teamlist.CarrierDepot, nil
}
