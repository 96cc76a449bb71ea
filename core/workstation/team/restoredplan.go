package team

import (
	"maps"
	"reflect"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/operator"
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
		hasLeft := func(f teamlist.Former) bool { return f.Name == token.Name && token.CreatedAt.Unix() <= f.At.Unix() }
		if token.Owner == person.Name && (len(e.keys) > 0 || slices.ContainsFunc(v.List.Former, hasLeft)) {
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
	change := wire.LabelRequest{Set: map[string]string{}}
	signed := operator.TeamEntry{Labels: entry.Labels}.GivenLabels()
	for key, value := range signed {
		if was, has := atPlane[key]; !has || was != value {
			change.Set[key] = value
		}
	}
	for key := range atPlane {
		if _, stays := signed[key]; !stays && isDecided(entry.ID, key) {
			change.Remove = append(change.Remove, key)
		}
	}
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

// narrowed leaves out of a request what an owner has kept from a person.
func narrowed(r wire.AccessRequest, person wire.Person, promoted bool, isNew func(fingerprint string) bool) wire.AccessRequest {
	if !promoted && person.Role != wire.RoleLimited && wire.Outranks(r.Role, person.Role) {
		r.Role = person.Role
	}
	r.Keys = slices.DeleteFunc(r.Keys, func(access wire.AccessKey) bool {
		key, err := teamlist.ParseKey(access.PublicKey)
		return err != nil || !hasKey(person, key.Fingerprint) && !isNew(key.Fingerprint)
	})
	return r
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
