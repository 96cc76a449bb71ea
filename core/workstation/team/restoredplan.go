package team

import (
	"maps"
	"reflect"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/teamdir"
)

// revocations lists the access that a restored plane must revoke from one user.
type revocations struct {
	lockUser bool
	keys     []string // fingerprints
	tokens   []string
}

// planRevocations works out what a user at a restored plane must lose because of the team's removals. A user who loses a key
// also loses all tokens, which may have been on the same stolen workstation. A token that is named after a removed job
// is revoked too.
func planRevocations(v *teamdir.View, person wire.Person, tokens []wire.Token) (e revocations) {
	if person.Locked {
		return e
	}

	var former []string
	for _, f := range v.MemberList.FormerKeys {
		if IsDepartedMember(v, f.MemberName, person) {
			return revocations{lockUser: true}
		}
		former = append(former, f.Fingerprint)
	}

	for _, key := range person.Keys {
		if IsRevokedWith(v, key, former...) {
			e.keys = append(e.keys, key.Fingerprint)
		}
	}

	for _, token := range tokens {
		isItsJob := func(f teamlist.FormerKey) bool {
			return f.MemberName == token.Name && token.CreatedAt.Unix() <= f.RemovedAt.Unix()
		}
		isOfRemovedJob := slices.ContainsFunc(v.MemberList.FormerKeys, isItsJob)
		losesKey := len(e.keys) > 0
		isTainted := losesKey || isOfRemovedJob
		if token.Owner == person.Name && isTainted {
			e.tokens = append(e.tokens, token.Name)
		}
	}

	return e
}

// changesSinceBackup summarizes how a member's entry in the member list has changed since the backup.
type changesSinceBackup struct{ changed, demoted, promoted bool }

// wasPromoted reports whether the member is an administrator now, but was not in one of "lists". Only then does RepairRestoredPlane
// raise the member's role at the plane. Otherwise the lower role may be an owner's deliberate choice.
func wasPromoted(member teamdir.Person, lists []*teamlist.SignedList) bool {
	return member.Admin && slices.ContainsFunc(lists, func(l *teamlist.SignedList) bool {
		earlier := l.Member(member.Name)
		return earlier == nil || !earlier.Admin
	})
}

// wasDemoted reports whether one of "lists" gave the member a higher role than they have now. Only then does RepairRestoredPlane
// lower the member's role at the plane. Otherwise the higher role may be an owner's deliberate choice.
func wasDemoted(member teamdir.Person, lists []*teamlist.SignedList) bool {
	role, _ := planeRoleAndKeys(member)
	for _, list := range lists {
		earlier := list.Member(member.Name)
		if earlier != nil && earlier.Admin && !member.Admin {
			return true
		}
		wasFull := func(key teamlist.Key) bool { return key.Comment == member.Name && key.Kind() == wire.SignerFull }
		if role == wire.RoleLimited && slices.ContainsFunc(list.Keys(), wasFull) {
			return true
		}
	}

	return false
}

// planLabelRepair returns the request that sets a machine's labels at the plane to those in its entry. It removes a label
// from the plane only if a member signed its removal.
func planLabelRepair(entry teamdir.Machine, atPlane map[string]string, isDecided func(machine, key string) bool) wire.LabelRequest {
	change := labelChanges(atPlane, localstate.TeamEntry{Labels: entry.Labels}.LabelsForPlane())
	change.RemoveKeys = slices.DeleteFunc(change.RemoveKeys, func(key string) bool { return !isDecided(entry.ID, key) })
	slices.Sort(change.RemoveKeys)
	return change
}

// memberDiffersAcross reports whether a member's keys or role differ between any of the member lists.
func memberDiffersAcross(member string, lists []*teamlist.SignedList) bool {
	return slices.ContainsFunc(lists, func(l *teamlist.SignedList) bool {
		return !reflect.DeepEqual(l.Member(member), lists[0].Member(member))
	})
}

func hasLoginKey(person wire.Person, fingerprint string) bool {
	return slices.ContainsFunc(person.Keys, func(k wire.PersonKey) bool { return k.Fingerprint == fingerprint })
}

// preserveOwnerRestrictions removes from an access request whatever would undo a decision that an owner made at the plane
// before the backup. If the owner lowered the member's role, the role stays low. If the owner removed one of the member's
// keys, the key is not added again.
func preserveOwnerRestrictions(r wire.AccessRequest, person wire.Person, promoted bool, isNew func(fingerprint string) bool) wire.AccessRequest {
	switch {
	case promoted: // the list has raised the role since the backup
	case person.Role == wire.RoleLimited: // the member list set that role, so there is no owner's decision to preserve
	case wire.Outranks(r.Role, person.Role):
		r.Role = person.Role
	}
	r.Keys = slices.DeleteFunc(r.Keys, func(access wire.AccessKey) bool {
		key, _ := teamlist.ParseSignerLine(access.PublicKey) // it comes from a verified list
		return !hasLoginKey(person, key.Fingerprint) && !isNew(key.Fingerprint)
	})
	return r
}

// loginFacts describe a member's login at a restored plane.
type loginFacts struct {
	changesSinceBackup
	planeUser     *wire.Person // nil if the backup has no login for the member
	wasGivenLogin bool         // the team's directory or the plane shows that the member was given a login
	planeInUse    bool         // see RestoreInfo.PlaneInUse
}

// loginRepair says what RepairRestoredPlane does about a member's login at a restored plane.
type loginRepair int

const (
	leaveLoginUnchanged loginRepair = iota
	reportNoLogin
	addOwnKeys // add only the keys that came from fleet team add-key
	applyMemberList
)

func (f loginFacts) chooseRepair() loginRepair {
	if f.planeUser == nil {
		return f.repairForMissingLogin()
	}

	canNarrow := f.demoted || f.planeUser.Role == wire.RoleLimited
	switch {
	case f.planeInUse && f.planeUser.Locked: // an owner may have locked the user since the restore
		return leaveLoginUnchanged
	case f.planeInUse && !canNarrow: // once the plane is back in use, only reduce rights
		return leaveLoginUnchanged
	case !f.changed: // an owner may have narrowed the login before the backup
		return addOwnKeys
	}

	return applyMemberList
}

func (f loginFacts) repairForMissingLogin() loginRepair {
	switch {
	case !f.wasGivenLogin: // the member was added without --invite
		return reportNoLogin
	case !f.changed, f.planeInUse: // an owner may have removed the login, before the backup or since the restore
		return reportNoLogin
	}
	return applyMemberList
}

// machinesToAwait returns the machines to wait for after a restore: those that have not checked in since the restore,
// but were active in the hour before the backup or later. If no machine has checked in yet, it returns them all.
//
// "silent" maps each name to the time since its last check-in. All ages are in seconds.
func machinesToAwait(silent map[string]float64, restoreAge, backupAge float64) []string {
	away := slices.DeleteFunc(slices.Sorted(maps.Keys(silent)), func(name string) bool { return silent[name] <= restoreAge })
	if len(away) == len(silent) {
		return away
	}
	return slices.DeleteFunc(away, func(name string) bool { return silent[name] > backupAge+time.Hour.Seconds() })
}
