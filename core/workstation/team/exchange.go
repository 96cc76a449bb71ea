package team

import (
	"cmp"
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
	at depot.Location
}

// openMirror prepares to sync a team's directory with the depot, but does not connect yet. If the session has no plane,
// as during a first login, the mirror starts without the team's private keys.
func openMirror(s Session, team, dir string, at depot.Location) (*mirror, error) {
	state, err := s.Dirs.TeamState(team)
	if err != nil {
		return nil, err
	}

	m := &mirror{Mirror: teamdir.Mirror{Dir: dir, Ledger: filepath.Join(state, localstate.TeamLedgerFile), Outbox: outboxIn(state)}}
	m.Keys = func() ([]*depot.Key, error) {
		if s.Plane == nil {
			return directoryKeys(s.Dirs, nil)
		}
		return directoryKeys(s.Dirs, s.Plane.Team())
	}

	if m.Invitation, err = s.Dirs.InvitationKey(team); err != nil {
		return nil, err
	}
	if m.Pass, err = s.Dirs.TeamPass(team, s.signIn(wire.NamespacePass)); err != nil {
		return nil, err
	}

	m.at = at
	m.Client = s.DepotClient(at)
	m.Remote = m.BuiltIn
	return m, nil
}

func (s Session) signIn(namespace string) func(message []byte) ([]byte, error) {
	return func(message []byte) ([]byte, error) {
		defer s.Key.Close()
		return s.Key.Sign(message, namespace)
	}
}

func outboxIn(state string) teamdir.Outbox {
	return teamdir.Outbox(filepath.Join(state, localstate.TeamOutboxDir))
}

// Unstored returns the number of files that this workstation has written but not yet uploaded to the depot.
func Unstored(dirs localstate.Dirs, v *teamdir.View) int {
	if !v.Mode().InDepot() {
		return 0
	}
	state, err := dirs.TeamState(v.List.Team)
	if err != nil {
		return 0 // the workstation cannot have written any
	}
	return outboxIn(state).Len()
}

// IsUnstoredList reports whether this workstation wrote a member list and has not uploaded it to the depot yet.
func IsUnstoredList(dirs localstate.Dirs, list *teamlist.SignedList) bool {
	state, err := dirs.TeamState(list.Team)
	return err == nil && outboxIn(state).HasList(list)
}

// Exchange syncs the team's directory with the depot in both directions. It does nothing for a team that uses git. It
// takes the editor's lock, so the caller must not have an Editor open.
func Exchange(ctx context.Context, s Session) error {
	v := s.Plane.Team()
	if !v.Mode().InDepot() {
		return nil
	}

	at := v.Settings.Depot.Location()
	// If the user just ran fleet depot use, sync with the new depot, because the old one may no longer exist.
	if chosen, _ := s.Dirs.Depot(); chosen != nil && chosen.Bucket == "" && s.Plane.Changes().Has(localstate.DepotChange) {
		at = *chosen
	}

	err := ExchangeAt(ctx, s, at)
	if now := s.Plane.Team(); now.Mode().InDepot() && *now.Settings.Depot != *v.Settings.Depot { // the exchange showed that the team has moved to another depot
		return ExchangeAt(ctx, s, now.Settings.Depot.Location())
	}

	return err
}

// ExchangeAll is like Exchange, but compares every file instead of only the new ones. It repairs a depot that has lost
// files.
func ExchangeAll(ctx context.Context, s Session) error {
	if !s.Plane.Membership().FollowsDepot() {
		return nil
	}

	v := s.Plane.Team()
	m, err := openMirror(s, v.List.Team, v.Dir, v.Settings.Depot.Location())
	if err != nil {
		return err
	}
	defer m.Close()

	if err := m.queueOwnStrays(ctx, s); err != nil {
		return err
	}
	if err := m.Rewind(ctx); err != nil {
		return err
	}

	return Exchange(ctx, s)
}

// exchangeRounds limits the rounds of one exchange. It is enough to initialize a new depot, retry twice after
// colleagues' concurrent uploads, and read back the result.
const exchangeRounds = 6

// ExchangeAt is Exchange with a given depot.
func ExchangeAt(ctx context.Context, s Session, at depot.Location) error {
	for range exchangeRounds {
		if again, err := exchangeOnce(ctx, s, at); !again || err != nil {
			return exchangeFault(err)
		}
	}
	return fault.New(fault.Refused, "depot_refused", "the depot is not retaining the files that this workstation uploads").
		WithSteps(remedy.Fix("to try again, run", "team", "status"))
}

// exchangeOnce fetches and uploads once. It reports whether another round is needed, usually because the depot's
// content changed.
func exchangeOnce(ctx context.Context, s Session, at depot.Location) (again bool, err error) {
	v := s.Plane.Team()
	m, err := openMirror(s, v.List.Team, v.Dir, at)
	if err != nil {
		return false, err
	}
	defer m.Close()

	if m.hasOnlyCheckout(s) {
		return false, nil
	}

	earlierPass := m.Pass.Token.Digest()
	current, err := m.IsCurrent(ctx, v)
	if current {
		m.tendKeyBackup(ctx, s)
		return false, nil
	}
	if err == nil {
		err = m.Fetch(ctx)
	}

	lacksLists := depot.HasStatus(err, depot.StatusNoTeam) || depot.HasStatus(err, http.StatusForbidden)
	if err != nil && !lacksLists && !errors.Is(err, teamdir.ErrNoDirectoryKey) {
		return false, err
	}

	editor, openErr := OpenEditor(ctx, s)
	if openErr != nil {
		return false, openErr
	}
	defer editor.Close()

	if lacksLists {
		if sendErr := m.sendLists(ctx, editor); sendErr == nil || depot.HasStatus(err, depot.StatusNoTeam) {
			return true, sendErr
		}
		return false, err
	}

	cannotStore := !m.MayStore() && m.Outbox.Len() > 0
	usesStoredPass := m.Pass.Token.Digest() == earlierPass
	if cannotStore && usesStoredPass && !s.Plane.Login().HasLimitedKey() {
		return true, m.Pass.SaveToken(secret.Text{}) // the stored pass may be a limited key's, so discard it and retry
	}

	again, storeErr := m.store(ctx, editor)
	if err = cmp.Or(err, storeErr); again || err != nil {
		return again, err
	}

	if strays := len(m.Strays(editor.Accepted)); strays > 0 {
		s.Notef("fleet: the depot is missing %s in %s; whoever signed them can upload them with: fleet team save --all",
			phrase.Count(strays, "file", "files"), v.Dir)
	}

	m.tendKeyBackup(ctx, s)
	return false, m.MarkSynced(ctx, &editor.Accepted.View)
}

// hasOnlyCheckout reports whether this workstation has no key that could decrypt the depot's copy, and so must rely on
// its local files. A CI job with a git checkout and no invitation is an example.
func (m *mirror) hasOnlyCheckout(s Session) bool {
	if m.Invitation != nil || localstate.Exists(m.Ledger) || m.Outbox.Len() > 0 {
		return false
	}
	computer, err := s.Dirs.DepotKey()
	return err == nil && !slices.Contains(s.Plane.Team().Readers(), computer.PublicKey())
}

// store uploads this workstation's changes after a fetch, if the depot allows it to upload. It reports whether the
// depot's content has changed, through this upload or a colleague's, so that the caller must fetch again.
func (m *mirror) store(ctx context.Context, editor *Editor) (changed bool, err error) {
	if !m.MayStore() {
		return false, nil
	}

	if race := m.LostRace(editor.Accepted, time.Now().UTC().Truncate(time.Millisecond)); race != nil {
		if err := editor.repeatOnTop(ctx, race); err != nil {
			return false, err
		}
	}

	if err := m.adoptLate(ctx, editor); err != nil {
		return false, err
	}

	if editor.checkDecided() == nil && editor.Accepted.Chain.Given.HasList(m.DepotList()) {
		if err := editor.shareKeys(ctx, m.InvitedTeamKeys(editor.Accepted)); err != nil {
			return false, err
		}
	}

	changed, err = m.Store(ctx, editor.Accepted)
	switch {
	case errors.Is(err, teamdir.ErrFarBehind):
		return true, m.sendLists(ctx, editor)
	case depot.HasStatus(err, http.StatusConflict): // a colleague uploaded first, so fetch and retry
		return true, nil
	}

	return changed, err
}

func (m *mirror) adoptLate(ctx context.Context, editor *Editor) error {
	adopted, err := m.AdoptLate(editor.Writer)
	if len(adopted) == 0 {
		return err
	}
	editor.session.Notef("fleet: you also vouch for these files, which a removed key uploaded before the depot learned of its removal: %s",
		phrase.JoinNames(adopted))
	return editor.finishWrite(ctx, err)
}

// queueOwnStrays queues for upload the files that the user signed but that never reached the depot, for example because
// the team still used git at the time.
func (m *mirror) queueOwnStrays(ctx context.Context, s Session) error {
	editor, err := Edit(ctx, s)
	if err != nil {
		return err
	}
	defer editor.Close()

	for name, f := range m.Strays(editor.Accepted) {
		if signer, _ := f.Signer(); signer != editor.fingerprint {
			continue
		}
		if err := m.Outbox.Add(name, f); err != nil {
			return err
		}
	}

	return nil
}

// sendLists sends the member lists to a depot that is new or many lists behind. The depot must already accept the
// user's key.
func (m *mirror) sendLists(ctx context.Context, editor *Editor) error {
	own, err := m.OwnLists(editor.Accepted)
	if err != nil {
		return err
	}

	state, err := m.TeamState(ctx, own.Head.Team)
	if err != nil {
		return err
	}

	atDepot := teamlist.Digest(state.List)
	isUnknown := atDepot != "" && !own.HasList(atDepot)
	if isUnknown || atDepot == own.Head.Digest {
		return teamdir.ErrOtherList
	}

	delivery := Delivery{List: own.FlatList(own.InitialUpdate()), InForce: own}
	for _, text := range delivery.Texts(atDepot) {
		if err := m.SendMemberList(ctx, text, editor.session.signIn(wire.NamespaceDepotTeam)); err != nil {
			return err
		}
	}

	return nil
}

// shareKeys encrypts the team's private keys for the member workstations that do not have them yet. "further" holds
// keys that this workstation just obtained from an invitation or a key backup.
func (t *Editor) shareKeys(ctx context.Context, further []*depot.Key) error {
	for _, private := range further {
		if !slices.ContainsFunc(t.TeamKeys, func(known *depot.Key) bool { return known.PublicKey() == private.PublicKey() }) {
			t.TeamKeys = append(t.TeamKeys, private)
		}
	}
	sealed, err := t.Seal(false)
	if sealed == 0 {
		return err
	}
	return t.finishWrite(ctx, err)
}

// repeatOnTop merges this workstation's new member list with one that a colleague uploaded first. Machines may already
// have either list, and accept only its descendants, so the merged list names both as parents.
func (t *Editor) repeatOnTop(ctx context.Context, race *teamdir.Race) error {
	colleague := t.Accepted.View.SignerName(race.Theirs.Signer)
	if len(race.Contested) > 0 {
		return fault.New(fault.Refused, CodeForked, "%s changed the member list at the same time, and both changes affect %s",
			colleague, strings.Join(race.Contested, ", ")).
			WithSteps(remedy.Fix("to review and merge both changes, run", "team", "merge"))
	}

	if err := t.findMember(); err != nil {
		return err
	}

	replaced, err := t.Writer.Merge([]*teamlist.SignedList{race.Ours, race.Theirs}, race.Joined)
	if err != nil {
		return listFault(err)
	}

	t.session.Notef("fleet: %s changed the member list at the same time; the next list merges both changes", colleague)
	return t.finishList(ctx, replaced, true)
}

// CodeForked means that the member list has forked, and a user must merge the branches.
const CodeForked = "team_forked"

func exchangeFault(err error) error {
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
	case errors.Is(err, teamdir.ErrOtherList):
		return fault.New(fault.Refused, "team_list_older", "%w", err).WithSteps(remedy.Fix("an administrator can fetch and merge it with", "team", "merge"))
	}

	return localstate.DepotFault(err)
}

// carrierFor decides whether git or the depot will distribute a team's directory. It picks git if the user asked for
// it, or if "at" is nil, a bucket or too old. A built-in depot that is merely unreachable is still chosen, and gets the
// files later.
func carrierFor(ctx context.Context, s Session, at *depot.Location) teamlist.Carrier {
	if s.PrefersGit || at == nil || at.Bucket != "" {
		return teamlist.CarrierGit
	}

	client := depot.BuiltIn{Client: s.DepotClient(*at)}
	defer client.Close()

	state, err := client.TeamState(ctx, "none")
	lacksDirectories := err == nil && !state.KeepsDirectories
	if lacksDirectories || depot.HasStatus(err, http.StatusNotFound) {
		s.Notef("fleet: %s, and run fleet team upgrade; until then, the team needs git", depot.ErrDirectoriesUnsupported)
		return teamlist.CarrierGit
	}

	return teamlist.CarrierDepot
}
