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

// ending is what a restored plane must take from one person.
type ending struct {
	lock   bool
	keys   []string // fingerprints
	tokens []string
}

// planEnding repeats the team's removals for a person. A person who loses a key also loses all tokens, because they may have been
// on the same stolen computer. A job's token has the job's name.
func planEnding(v *teamdir.View, person wire.Person, tokens []wire.Token) (e ending) {
	if person.Locked {
		return e
	}
	var former []string
	for _, f := range v.List.Former {
		if IsLeaver(v, f.Name, person) {
			return ending{lock: true}
		}
		former = append(former, f.Fingerprint)
	}
	for _, key := range person.Keys {
		if GoesWith(v, key, former...) {
			e.keys = append(e.keys, key.Fingerprint)
		}
	}
	for _, token := range tokens {
		isItsJob := func(f teamlist.Former) bool { return f.Name == token.Name && token.CreatedAt.Unix() <= f.At.Unix() }
		isOfRemovedJob := slices.ContainsFunc(v.List.Former, isItsJob)
		losesKey := len(e.keys) > 0
		if token.Owner == person.Name && (losesKey || isOfRemovedJob) {
			e.tokens = append(e.tokens, token.Name)
		}
	}
	return e
}

// history is what the lists since the backup have done to a member.
type history struct{ changed, demoted, promoted bool }

// wasPromoted reports whether a member has become an administrator. Only then does the list raise a role at the plane, which an
// owner can also have lowered on purpose.
func wasPromoted(member teamdir.Person, lists []*teamlist.Signed) bool {
	return member.Admin && slices.ContainsFunc(lists, func(l *teamlist.Signed) bool {
		earlier := l.Member(member.Name)
		return earlier == nil || !earlier.Admin
	})
}

// wasDemoted reports whether an earlier list has given a member a wider role. Only then does the list lower a role at the
// plane, which an owner can also have raised on purpose.
func wasDemoted(member teamdir.Person, lists []*teamlist.Signed) bool {
	role, _ := loginOf(member)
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

// planLabels returns the change that gives the plane an entry's labels. A label that no member has decided about stays.
func planLabels(entry teamdir.Machine, atPlane map[string]string, isDecided func(machine, key string) bool) wire.LabelRequest {
	change := labelChanges(atPlane, localstate.TeamEntry{Labels: entry.Labels}.GivenLabels())
	change.Remove = slices.DeleteFunc(change.Remove, func(key string) bool { return !isDecided(entry.ID, key) })
	slices.Sort(change.Remove)
	return change
}

// hasChanged reports whether the lists differ in what they say about a member.
func hasChanged(member string, lists []*teamlist.Signed) bool {
	return slices.ContainsFunc(lists, func(l *teamlist.Signed) bool { return !reflect.DeepEqual(l.Member(member), lists[0].Member(member)) })
}

func hasKey(person wire.Person, fingerprint string) bool {
	return slices.ContainsFunc(person.Keys, func(k wire.PersonKey) bool { return k.Fingerprint == fingerprint })
}

// narrowed returns the request without the role and the keys that an owner had taken from the person before the backup.
func narrowed(r wire.AccessRequest, person wire.Person, promoted bool, isNew func(fingerprint string) bool) wire.AccessRequest {
	switch {
	case promoted: // the list has raised the role since the backup
	case person.Role == wire.RoleLimited: // that role has come from the list, and not from an owner
	case wire.Outranks(r.Role, person.Role):
		r.Role = person.Role
	}
	r.Keys = slices.DeleteFunc(r.Keys, func(access wire.AccessKey) bool {
		key, _ := teamlist.ParseKey(access.PublicKey) // it comes from a verified list
		return !hasKey(person, key.Fingerprint) && !isNew(key.Fingerprint)
	})
	return r
}

// loginFacts describe a member's login at a restored plane.
type loginFacts struct {
	history
	person   *wire.Person // nil if the backup has no login for the member
	wasLetIn bool         // the team's directory or the plane shows that the member was given a login
	isOpen   bool         // see Restored.IsOpen
}

// loginRepair is what a restored plane does with a member's login.
type loginRepair int

const (
	leaveLogin loginRepair = iota
	reportNoLogin
	addOwnKeys // only the keys of fleet team add-key
	followList
)

func (f loginFacts) repair() loginRepair {
	if f.person == nil {
		return f.repairMissing()
	}
	canNarrow := f.demoted || f.person.Role == wire.RoleLimited
	switch {
	case f.isOpen && f.person.Locked: // an owner may have locked the person since the restore
		return leaveLogin
	case f.isOpen && !canNarrow: // an open plane only loses rights
		return leaveLogin
	case !f.changed: // an owner may have narrowed the login before the backup
		return addOwnKeys
	}
	return followList
}

func (f loginFacts) repairMissing() loginRepair {
	switch {
	case !f.wasLetIn: // the member was added without --invite
		return reportNoLogin
	case !f.changed, f.isOpen: // an owner may have removed the login, before the backup or since the restore
		return reportNoLogin
	}
	return followList
}

// missingWitnesses returns the machines that have checked in the hour before a backup, and not since its restore. While no machine
// is back, it returns all. "silent" has the ages of their last checks. All ages are in seconds.
func missingWitnesses(silent map[string]float64, restoreAge, backupAge float64) []string {
	away := slices.DeleteFunc(slices.Sorted(maps.Keys(silent)), func(name string) bool { return silent[name] <= restoreAge })
	if len(away) == len(silent) {
		return away
	}
	return slices.DeleteFunc(away, func(name string) bool { return silent[name] > backupAge+time.Hour.Seconds() })
}
