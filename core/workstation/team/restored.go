package team

import (
	"context"
	"fmt"
	"slices"
	"time"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/machinekey"
	"fleet.example/fleet/core/protocol/teamdir"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/view"
)

// Leftovers is what the team's directory cannot settle at a restored plane.
type Leftovers struct {
	// Forgotten has the machines that have joined, or were admitted, after the backup.
	Forgotten []teamdir.Machine
	// Images has the names of the images that were built after the backup, so that the plane lacks their join tokens.
	Images []string
	// Unlisted has the logins and tokens that the list does not explain. Somebody may have ended them after the backup.
	Unlisted []Access
	// NoLogin has the members who cannot log in.
	NoLogin []string
}

// catchUp is one run of CatchUp.
type catchUp struct {
	Session
	client   *planeclient.Client
	accepted *teamdir.Accepted
	entries  []teamdir.Machine
	backupAt time.Time
	left     Leftovers
}

// CatchUp repeats at a restored plane what the team has signed: removals, members, deletions, names, labels and retired images.
// It signs nothing, and so the plane's old state cannot become the team's. Each step compares first, so it can be repeated.
func CatchUp(ctx context.Context, s Session, client *planeclient.Client, backupAt time.Time) (Leftovers, error) {
	editor, err := OpenEditor(ctx, s)
	if err != nil {
		return Leftovers{}, err
	}
	u := &catchUp{Session: s, client: client, accepted: editor.Accepted, backupAt: backupAt}
	err = editor.checkDecided()
	editor.Close()
	if err != nil {
		return Leftovers{}, err
	}
	if u.entries, err = s.Dirs.TeamMachines(s.Plane.Team()); err != nil {
		return Leftovers{}, err
	}
	for _, step := range []func(context.Context) error{u.removals, u.members, u.machines, u.images, u.unlisted} {
		if err := step(ctx); err != nil {
			return Leftovers{}, err
		}
	}
	return u.left, nil
}

func (u *catchUp) registers(ctx context.Context) (Registers, error) {
	persons, err := u.client.Persons(ctx)
	if err != nil {
		return Registers{}, err
	}
	tokens, err := u.client.Tokens(ctx)
	return Registers{Persons: persons, Tokens: tokens.Tokens}, err
}

func (u *catchUp) removals(ctx context.Context) error {
	r, err := u.registers(ctx)
	if err != nil {
		return err
	}
	for _, person := range r.Persons.Persons {
		if err := u.end(ctx, person.Name, planEnding(u.Plane.Team(), person, r.Tokens)); err != nil {
			return fmt.Errorf("cannot repeat a removal for %s: %w", person.Name, err)
		}
	}
	return nil
}

// end removes the keys last, because they tell a repeated run to end the tokens.
func (u *catchUp) end(ctx context.Context, person string, e ending) error {
	if e.lock {
		if _, err := u.client.LockPerson(ctx, person); err != nil {
			return err
		}
		u.Notef("locked %s, who has left the team", person)
	}
	for _, token := range e.tokens {
		if _, err := u.client.DeleteToken(ctx, token); err != nil {
			return err
		}
		u.Notef("ended the token %s of %s", token, person)
	}
	for _, key := range e.keys {
		if _, err := u.client.RemoveKey(ctx, person, key); err != nil {
			return err
		}
		u.Notef("removed the key %s of %s", key, person)
	}
	return nil
}

func (u *catchUp) members(ctx context.Context) error {
	inForce, err := u.Plane.TeamLists()
	if inForce == nil {
		return err
	}
	for _, member := range u.Plane.Team().People {
		err := u.member(ctx, member, wasDemoted(member, inForce.Lists()))
		if fault.CodeOf(err) == wire.CodeConflict { // only a person can settle it
			u.Notef("fleet: warning: %s has the login of the backup: %s\nhint: %s", member.Name, fault.Of(err).Msg, fault.Of(err).Hint)
		} else if err != nil {
			return fmt.Errorf("cannot let %s log in: %w", member.Name, err)
		}
	}
	return nil
}

func (u *catchUp) member(ctx context.Context, member teamdir.Person, demote bool) error {
	persons, err := u.client.Persons(ctx)
	if err != nil {
		return err
	}
	person := personOf(member, persons.Persons)
	wasLetIn := len(member.Readers) > 0 || slices.ContainsFunc(fingerprintsOf(member), u.accepted.WasInvited)
	if person == nil && !wasLetIn {
		u.left.NoLogin = append(u.left.NoLogin, member.Name)
		return nil
	}
	grant, err := PlanGrant(u.Plane.Team(), u.entries, member.Name, persons.Persons, demote)
	if err != nil || grant.Limits && !demote {
		return err
	}
	if person != nil && person.Role == wire.RoleMember && grant.Request.Role == wire.RoleOperator {
		grant.Request.Role = wire.RoleMember // only an owner's choice gives this role
	}
	if err := grant.apply(ctx, u, u.client); err != nil {
		return err
	}
	if person == nil || person.Role != grant.Request.Role || grant.Unlock {
		u.Notef("%s logs in as %s", member.Name, grant.Request.Role)
	}
	return u.addedKeys(ctx, member, grant.Person)
}

// addedKeys repeats fleet team add-key.
func (u *catchUp) addedKeys(ctx context.Context, member teamdir.Person, name string) error {
	person, err := u.client.Person(ctx, name)
	if err != nil {
		return err
	}
	for _, key := range member.Keys {
		isKnown := slices.ContainsFunc(person.Keys, func(k wire.PersonKey) bool { return k.Fingerprint == key.Fingerprint })
		if key.AddedWith == "" || key.Limited || isKnown {
			continue
		}
		signer, err := teamlist.ParseKey(key.Line)
		if err != nil {
			return err
		}
		if _, err := u.client.AddKey(ctx, name, signer.Key); err != nil {
			return err
		}
	}
	return nil
}

func (u *catchUp) machines(ctx context.Context) error {
	list, err := u.client.Machines(ctx, wire.MachineFilter{})
	if err != nil {
		return err
	}
	rows := map[string]wire.Machine{}
	for _, row := range list.Machines {
		rows[row.ID] = row
	}
	for _, entry := range u.entries {
		row, known := rows[entry.ID]
		if !entry.Deleted && (!known || row.Admission != nil && entry.Address != "") {
			u.left.Forgotten = append(u.left.Forgotten, entry)
		}
		if !known {
			continue
		}
		if err := u.machine(ctx, entry, row); err != nil {
			return fmt.Errorf("cannot bring %s up to date: %w", entry.Label(), err)
		}
	}
	return nil
}

func (u *catchUp) machine(ctx context.Context, entry teamdir.Machine, row wire.Machine) error {
	was := view.MachineName(row.Name, row.ID)
	if entry.Deleted {
		if _, err := u.client.Delete(ctx, entry.ID); err != nil {
			return err
		}
		u.Notef("deleted %s again", was)
		return nil
	}
	if entry.Name != "" && entry.Name != row.Name {
		if _, err := u.client.Rename(ctx, entry.ID, entry.Name); err != nil {
			return err
		}
		u.Notef("renamed %s to %s", was, entry.Name)
	}
	if u.accepted.Chain == nil {
		return nil
	}
	change := planLabels(entry, row.Labels, u.accepted.HasDecidedLabel)
	if len(change.Set)+len(change.Remove) == 0 {
		return nil
	}
	if _, err := u.client.Label(ctx, entry.ID, change); err != nil {
		return err
	}
	u.Notef("gave %s the team's labels", entry.Label())
	return nil
}

func (u *catchUp) images(ctx context.Context) error {
	tokens, err := u.client.JoinTokens(ctx)
	if err != nil || u.accepted.Chain == nil {
		return err
	}
	images := u.accepted.Chain.Images
	for _, token := range tokens.Images {
		if !images[machinekey.Public(token.Key)].Retired {
			continue
		}
		if err := u.client.EndImageToken(ctx, token.Digest); err != nil {
			return err
		}
		u.Notef("retired the image %s again", token.Name)
	}
	for _, image := range images {
		hasToken := slices.ContainsFunc(tokens.Images, func(t wire.ImageToken) bool { return t.Key == string(image.Key) })
		if !image.Retired && !hasToken && image.Made.Unix() >= u.backupAt.Unix() {
			u.left.Images = append(u.left.Images, image.Name)
		}
	}
	slices.Sort(u.left.Images)
	u.left.Images = slices.Compact(u.left.Images)
	return nil
}

func (u *catchUp) unlisted(ctx context.Context) error {
	r, err := u.registers(ctx)
	u.left.Unlisted = unlistedAtPlane(u.Plane.Team(), r, time.Now())
	return err
}

// CountWitnesses returns how many of the team's machines had checked before a restore, and how many of them have done so since.
// The reports of the latter show whether this computer has missed a list.
func CountWitnesses(ctx context.Context, s Session, client *planeclient.Client, state wire.RestoreState) (all, back int, err error) {
	entries, err := s.Plane.TeamEntries()
	if err != nil {
		return 0, 0, err
	}
	var ids []string
	for _, entry := range entries {
		ids = append(ids, entry.ID)
	}
	reports, err := client.Signers(ctx, ids)
	for _, report := range reports {
		if report.AgeS == nil {
			continue
		}
		all++
		if *report.AgeS <= state.AgeS {
			back++
		}
	}
	return all, back, err
}

// deletedAmong returns those of the machines that the team has deleted.
func deletedAmong(s Session, ids []string) (deleted []string, err error) {
	if len(ids) == 0 {
		return nil, nil
	}
	entries, err := s.Dirs.TeamMachines(s.Plane.Team())
	for _, entry := range entries {
		if entry.Deleted && slices.Contains(ids, entry.ID) {
			deleted = append(deleted, entry.ID)
		}
	}
	return deleted, err
}
