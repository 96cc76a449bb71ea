package history

import (
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
)

// Trust is what a key may do with one release today. Higher values are more trusted.
type Trust int

const (
	TrustFormer  Trust = iota // it was removed, has expired, or may not publish this release
	TrustLimited              // it may publish the release within its limits
	TrustFull
)

// Rights records what each of the team's keys may do now, and what it was allowed to do in the past.
type Rights struct {
	CurrentKeys      []teamlist.Key // the present keys
	formerKeys       []teamlist.FormerKey
	pastRightsByKey  map[string][]wire.Signer // by fingerprint, all rights that a key has had in any list
	fingerprintByTag map[string]string        // the fingerprints in pastRightsByKey, by SignerTag
	Now              time.Time
}

// NewRights returns the rights at the time "now". "keys" are the current keys, "removed" are those of former members,
// and "listed" are the keys from every member list that the team has had.
func NewRights(keys []teamlist.Key, removed []teamlist.FormerKey, listed []teamlist.Key, now time.Time) Rights {
	t := Rights{keys, removed, map[string][]wire.Signer{}, map[string]string{}, now}
	byPerson := map[string][]wire.Signer{}
	for _, key := range slices.Concat(keys, listed) {
		t.pastRightsByKey[key.Fingerprint] = append(t.pastRightsByKey[key.Fingerprint], key.Signer)
		byPerson[key.Comment] = append(byPerson[key.Comment], key.Signer)
	}

	for _, key := range removed {
		if t.pastRightsByKey[key.Fingerprint] == nil { // a key that its owner added is in no list, and had the owner's rights
			t.pastRightsByKey[key.Fingerprint] = byPerson[key.MemberName]
		}
	}

	for fingerprint := range t.pastRightsByKey {
		t.fingerprintByTag[SignerTag(fingerprint)] = fingerprint
	}

	return t
}

// AllKeysEverListed returns the keys from all the team's member lists, past and present. A member whose keys and limits did
// not change between lists appears only once.
func AllKeysEverListed(accepted *teamlist.Membership) []teamlist.Key {
	var all teamlist.Roster
	seen := map[string]bool{}
	for _, list := range accepted.Lists() {
		for _, member := range list.Members {
			if lines := strings.Join(member.Keys, "\n"); !seen[lines] {
				seen[lines] = true
				all.Members = append(all.Members, member)
			}
		}
	}
	return all.Keys()
}

// couldEverWrite reports whether a key has ever had the right to write this kind of document. fleet ignores all other documents.
func (r Rights) couldEverWrite(fingerprint, release, kind string) bool {
	return slices.ContainsFunc(r.pastRightsByKey[fingerprint], func(key wire.Signer) bool { return mayWrite(key, release, kind) })
}

// mayWrite reports whether a key with these limits may write this kind of document.
func mayWrite(key wire.Signer, release, kind string) bool {
	switch kind {
	case KindVersion, KindVerdict:
		return key.MayPublish(release)
	case KindEntries, KindCopies: // these put files on machines, which a limited key needs permission for
		mayBringFiles := !key.HasAllowlist() || key.Limits.AllowFiles
		return key.MayPublish(release) && mayBringFiles
	}
	return HasFullAccess(key) // an index can hide the loss of versions, so only a full member may write one
}

// HasFullAccess reports whether a key has no limits.
func HasFullAccess(key wire.Signer) bool { return key.Kind() == wire.SignerFull }

// RequireFullAccess returns an error unless a key has all rights. "what" names the command or flag that needs them.
func RequireFullAccess(key teamlist.Key, what string) error {
	if HasFullAccess(key.Signer) {
		return nil
	}
	return fault.New(fault.Refused, wire.CodeForbidden, "%s requires a key with full access, but the key of %s is limited", what, key.Comment)
}

// HadFullAccess reports whether a key belongs, or once belonged, to a full member.
func (r Rights) HadFullAccess(fingerprint string) bool {
	return slices.ContainsFunc(r.pastRightsByKey[fingerprint], HasFullAccess)
}

// WasDemoted reports whether a key has been both full and limited, and is not full now. Its documents cannot be
// trusted as a member's: a limited key can still write to the depot, and could backdate a document to when it was full.
func (r Rights) WasDemoted(fingerprint string) bool {
	if key, listed := teamlist.FindKey(r.CurrentKeys, fingerprint); listed && HasFullAccess(key.Signer) {
		return false
	}
	wasLimited := slices.ContainsFunc(r.pastRightsByKey[fingerprint], func(key wire.Signer) bool { return !HasFullAccess(key) })
	return wasLimited && r.HadFullAccess(fingerprint)
}

// HadAccessToMachine reports whether a key is, or ever was, allowed on the machine whose Machine.AudienceKey is "address". If
// "address" is empty, it reports whether the key was allowed on all machines.
func (r Rights) HadAccessToMachine(fingerprint, address string) bool {
	return slices.ContainsFunc(r.pastRightsByKey[fingerprint], func(key wire.Signer) bool { return key.IsValidOnMachine(address) })
}

// withEarlierScriptDigests returns the key with permission to also run the earlier contents of its allowed scripts.
// Otherwise, allowing a new deploy.sh would put every version that was published with the old one on hold.
func (r Rights) withEarlierScriptDigests(key wire.Signer) wire.Signer {
	if !key.HasAllowlist() {
		return key
	}

	allowed := map[string]bool{}
	for _, script := range key.Limits.AllowedScripts {
		allowed[script.Name] = true
	}

	limits := *key.Limits
	limits.AllowedScripts = slices.Clone(limits.AllowedScripts)
	for _, earlier := range r.pastRightsByKey[key.Fingerprint] {
		if earlier.Limits == nil {
			continue
		}
		for _, script := range earlier.Limits.AllowedScripts {
			if allowed[script.Name] {
				limits.AllowedScripts = append(limits.AllowedScripts, script)
			}
		}
	}

	key.Limits = &limits
	return key
}

// trustOf returns what a key may do with a release today.
func (r Rights) trustOf(fingerprint, release string) Trust {
	key, counts := teamlist.FindKey(r.CurrentKeys, fingerprint)
	switch {
	case !counts, key.Expired(r.Now), !key.MayPublish(release):
		return TrustFormer
	case key.Kind() != wire.SignerFull:
		return TrustLimited
	}
	return TrustFull
}

// MayAddEntries reports whether a key may currently store per-machine files, or copies of them, for a release.
func (r Rights) MayAddEntries(fingerprint, release string) bool {
	key, _ := teamlist.FindKey(r.CurrentKeys, fingerprint)
	return r.trustOf(fingerprint, release) != TrustFormer && mayWrite(key.Signer, release, KindEntries)
}

// ClaimedSignerOf returns the fingerprint of the key that an object's name claims as its signer, or "" if the team never had
// that key.
func (r Rights) ClaimedSignerOf(o Object) string { return r.fingerprintByTag[o.SignerTag] }

// PersonOf returns the name of a key's holder.
func (r Rights) PersonOf(fingerprint string) string {
	if key, counts := teamlist.FindKey(r.CurrentKeys, fingerprint); counts {
		return key.Comment
	}
	for _, key := range r.formerKeys {
		if key.Fingerprint == fingerprint {
			return key.MemberName
		}
	}
	return fingerprint
}
