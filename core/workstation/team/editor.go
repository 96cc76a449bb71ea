package team

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/filelock"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/teamdir"
)

// Editor changes a team's directory as one of its members. The caller must close it.
type Editor struct {
	teamdir.Writer
	deps   Deps
	outbox teamdir.Outbox
	// signingMember is the member who owns the signing key, and fingerprint identifies that key.
	signingMember     teamdir.Person
	signerFingerprint string
	lock              *os.File
}

// editLockTimeout is how long a command waits for another command to finish editing the directory. It is long because the
// other command may be waiting for the user to touch a security key.
const editLockTimeout = 2 * time.Minute

// OpenSigningEditor locks and reads the team's directory for editing. It fails unless the user's key belongs to a full
// member, the team is writable, and it is clear which member list is current.
func OpenSigningEditor(ctx context.Context, deps Deps) (*Editor, error) {
	if err := deps.Plane.Team().Mode().RequireWritable(); err != nil {
		return nil, err
	}
	return openEditorAsMember(ctx, deps)
}

// openEditorAsMember is like OpenSigningEditor, but also accepts a read-only team, for its upgrade.
func openEditorAsMember(ctx context.Context, deps Deps) (*Editor, error) {
	if deps.CheckBeforeSigning != nil {
		if err := deps.CheckBeforeSigning(ctx); err != nil {
			return nil, err
		}
	}

	t, err := OpenEditor(ctx, deps)
	if err != nil {
		return nil, err
	}

	if err = t.checkListUnambiguous(); err == nil {
		err = t.loadSigningMember()
	}
	if err != nil {
		t.Close()
		return nil, fmt.Errorf("cannot change the team's directory: %w", err)
	}

	return t, nil
}

// OpenEditor locks and reads the team's directory. Unlike OpenSigningEditor, it does not check that the user may sign changes, and
// so does not need the user's SSH key.
func OpenEditor(ctx context.Context, deps Deps) (*Editor, error) {
	state, err := deps.Dirs.TeamStateDir(deps.Plane.Team().MemberList.TeamID)
	if err != nil {
		return nil, err
	}

	t := &Editor{deps: deps, outbox: outboxInStateDir(state)}
	t.SigningKey = t.deps.SigningKey
	if t.lock, err = os.OpenFile(filepath.Join(state, "edit.lock"), os.O_RDWR|os.O_CREATE, 0o600); err != nil {
		return nil, err
	}

	if err = filelock.WaitLock(ctx, t.lock, editLockTimeout, 50*time.Millisecond); err == nil {
		err = t.reloadAndApplyView(ctx)
	}
	if err != nil {
		t.Close()
		return nil, fmt.Errorf("cannot change the team's directory: %w", err)
	}

	return t, nil
}

// checkListUnambiguous returns an error if it is unclear which member list is current: the directory is missing the list that
// this workstation accepted, or a fork leaves access in doubt.
func (e *Editor) checkListUnambiguous() error {
	v := &e.Accepted.View
	switch {
	case v.Mode().HasChain() && (v.CheckoutBehind || v.Chain.ListWithheld):
		return localstate.ForkedOrBehindError(v)
	case v.CheckoutBehind:
		return fault.New(fault.Refused, "team_list_older", "it is missing member list %d, which this workstation has already accepted", v.MemberList.SequenceNumber).
			WithSteps(
				remedy.Fix("update your copy of "+v.Dir),
				remedy.Inspect("for details", "team", "status"),
			)
	}

	return nil
}

func (e *Editor) loadSigningMember() error {
	v := &e.Accepted.View
	public, err := e.deps.SigningKey.PublicKey()
	if err != nil {
		return err
	}

	e.signerFingerprint = ssh.FingerprintSHA256(public)
	me, key := v.KeyHolder(e.signerFingerprint)
	if key == nil || key.Limited {
		return fault.New(fault.Refused, "not_a_member", "your key %s does not belong to a team member", e.signerFingerprint).
			WithSteps(
				localstate.PullStep,
				remedy.Fix("ask a member to do this, or ask an administrator to make you a member"),
			)
	}

	e.signingMember = *me
	return nil
}

// reloadAndApplyView reads the directory again, including anything that the editor just wrote, and updates the local links to
// match.
func (e *Editor) reloadAndApplyView(ctx context.Context) (err error) {
	dirs := e.deps.Dirs
	if e.Accepted, err = e.deps.acceptOrReuseState(ctx); err != nil {
		return err
	}

	computer, err := dirs.LoadOrCreateDepotKey()
	if err != nil {
		return err
	}

	e.WorkstationAgeKey = computer.PublicKey()
	if e.Accepted.View.HasDepotCarrier() {
		e.BeforeWrite = e.outbox.Add
	}

	if e.TeamKeys, err = dirs.TeamDecryptionKeys(&e.Accepted.View); err != nil {
		return err
	}

	return e.deps.ApplyView(&e.Accepted.View)
}

// acceptOrReuseState calls Accept for the plane's team, or reuses deps.AcceptedCache if the directory is unchanged. The
// caller holds the editor's lock.
func (deps Deps) acceptOrReuseState(ctx context.Context) (*teamdir.AcceptedState, error) {
	v := deps.Plane.Team()
	lastRead := cmp.Or(deps.AcceptedCache, new(atomic.Pointer[teamdir.AcceptedState]))
	last := lastRead.Load()
	isInUse := last != nil && &last.View == v
	if isInUse && v.Mode().InDepot() && v.DirStamp == teamdir.DirStamp(v.Dir) {
		return last, nil
	}
	accepted, err := Accept(ctx, deps.Dirs, v.MemberList.TeamID, v.Dir, "")
	if err == nil {
		lastRead.Store(accepted)
	}
	return accepted, err
}

// RequireAdmin returns an error unless the editor's key may sign a new member list.
func (e *Editor) RequireAdmin() error { return e.requireAdminTo("change the member list") }

func (e *Editor) requireAdminTo(action string) error {
	_, key := e.Accepted.View.KeyHolder(e.signerFingerprint)
	switch {
	case !e.signingMember.Admin:
		return fault.New(fault.Refused, "not_an_admin", "only a team administrator can %s", action).
			WithSteps(remedy.Inspect("to list the administrators", "team", "status"))
	case roleOf(e.signingMember, *key) != RoleAdmin:
		return fault.New(fault.Refused, "not_an_admin",
			"your key %s cannot %s because it is limited or was added with fleet team add-key", e.signerFingerprint, action).
			WithSteps(remedy.Fix("using an administrator's key from the member list, run",
				"team", "add", e.signingMember.Name, "--key", "FILE").WithPlaceholder())
	}
	return nil
}

// Close releases the directory's lock and the signing key. It is safe to call more than once.
func (e *Editor) Close() {
	e.deps.SigningKey.Close()
	e.lock.Close()
}

// ReplaceList writes the next member list. Machine entries that were signed by a removed key would become invalid, so
// it signs for them with the editor's key ("adopts" them), and tells the user.
func (e *Editor) ReplaceList(ctx context.Context, list teamdir.List) error {
	outcome, err := e.replaceList(ctx, list)
	if err == nil {
		outcome.FollowUps(&e.Accepted.View, e.signingMember.Name).Print(e.deps)
	}
	return err
}

func (e *Editor) replaceList(ctx context.Context, list teamdir.List) (ListChangeOutcome, error) {
	replaced, err := e.Writer.ReplaceList(list.Roster, true)
	if err != nil {
		return ListChangeOutcome{}, wrapListError(err)
	}
	return e.acceptListChange(ctx, replaced, true)
}

func wrapListError(err error) error {
	switch {
	case errors.Is(err, teamdir.ErrInvalidList):
		return fault.New(fault.Refused, "team_invalid", "%w", err)
	case errors.Is(err, teamdir.ErrRevokesOwnKey):
		return fault.New(fault.Refused, wire.CodeConflict, "%w", err).
			WithSteps(
				remedy.Fix("ask another administrator, or sign with another of your keys: --sign-key FILE"),
				remedy.Fix("to replace your key", "team", "replace-key", "FILE").WithPlaceholder(),
			)
	}
	return err
}

// acceptWrittenList accepts a member list that the editor just wrote, and that adopts the entries of the keys that it removes.
func (e *Editor) acceptWrittenList(ctx context.Context, replaced teamdir.ListReplaceResult) error {
	outcome, err := e.acceptListChange(ctx, replaced, true)
	if err == nil {
		outcome.FollowUps(&e.Accepted.View, e.signingMember.Name).Print(e.deps)
	}
	return err
}

// acceptListChange accepts the member list that the editor just wrote, and tells the user which entries were adopted. The outcome is
// empty if Deps.Quiet is set.
func (e *Editor) acceptListChange(ctx context.Context, replaced teamdir.ListReplaceResult, trust bool) (outcome ListChangeOutcome, err error) {
	if replaced.SettingsSignerRevoked && !trust { // the stolen key signed the team's settings, so sign the plane's URL from this user's login
		if err := e.deps.Plane.TeamChangeQueue().Queue(localstate.TeamChange{Kind: localstate.ChangePlane}); err != nil {
			return outcome, err
		}
	}

	before := e.Accepted.View.MemberList
	if err := e.reloadAndApplyView(ctx); err != nil {
		return outcome, err
	}

	if err := checkListTookEffect(&e.Accepted.View, replaced.NewListDigest); err != nil || e.deps.Quiet {
		return outcome, err
	}

	if trust && len(replaced.AdoptedMachines) > 0 { // with --distrust, they were already listed for review
		adopted := joinMachineNames(replaced.AdoptedMachines)
		if e.deps.IsBrief {
			adopted = phrase.CountWithNoun(len(replaced.AdoptedMachines), "machine", "machines")
		}
		e.deps.Notef("you now vouch for the entries that the key signed: %s", adopted)
	}

	outcome.UnlinkedMachines = machineNames(replaced.UnlinkedMachines)
	if e.deps.IsBrief {
		outcome.UnlinkedMachines = nameset.FoldIntoRanges(outcome.UnlinkedMachines)
	}

	keys := e.Accepted.View.MemberList.Keys()
	outcome.RevokedAdminKey = slices.ContainsFunc(before.Keys(), func(was teamlist.Key) bool {
		now, _ := teamlist.FindKey(keys, was.Fingerprint)
		return was.Admin && !now.Admin
	})
	return outcome, nil
}

// checkListTookEffect returns an error unless the member list that the editor just wrote has taken effect.
func checkListTookEffect(v *teamdir.View, written teamlist.Digest) error {
	if v.Chain.CurrentListPin == written {
		return nil
	}
	return fault.New(fault.Refused, "team_invalid", "fleet wrote the new member list but cannot accept it, so the change has not taken effect").
		WithSteps(remedy.Inspect("to see the conflicting files", "team", "status"))
}

func joinMachineNames(machines []teamdir.Machine) string {
	return strings.Join(machineNames(machines), ", ")
}

func machineNames(machines []teamdir.Machine) []string {
	names := make([]string, len(machines))
	for i, m := range machines {
		names[i] = m.DisplayName()
	}
	return names
}

// AddLists adds member lists that were fetched from a machine or the depot to the directory, skipping invalid ones. The
// team must have a chain.
func (e *Editor) AddLists(ctx context.Context, files []teamlist.SignedFile) error {
	added, err := e.Writer.AddLists(files)
	if added == 0 {
		return err
	}
	return e.rereadAfterWrite(ctx, err)
}

// rereadAfterWrite rereads the directory after a write. It does so even if the write failed, because some files may have
// been written. It returns writeErr, or else the error from reading.
func (e *Editor) rereadAfterWrite(ctx context.Context, writeErr error) error {
	readErr := e.reloadAndApplyView(ctx)
	if writeErr != nil {
		return writeErr
	}
	return readErr
}
