package release

import (
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
)

// trust says how far a key's signature counts for one release.
type trust int

const (
	former  trust = iota // it was removed, has expired, or may not publish this release
	limited              // it may publish the release within its limits
	full
)

// rights has the keys of a team at one time.
type rights struct {
	keys   []teamlist.Key // the present keys
	former []teamlist.Former
	past   map[string][]wire.Signer // by fingerprint, all rights that a key has had in any list
	byTag  map[string]string        // the fingerprints in past, by signerTag
	now    time.Time
}

// newRights takes the present keys, the removed keys, and the keys of all lists that the team has had.
func newRights(keys []teamlist.Key, removed []teamlist.Former, listed []teamlist.Key, now time.Time) rights {
	t := rights{keys, removed, map[string][]wire.Signer{}, map[string]string{}, now}
	byPerson := map[string][]wire.Signer{}
	for _, key := range slices.Concat(keys, listed) {
		t.past[key.Fingerprint] = append(t.past[key.Fingerprint], key.Signer)
		byPerson[key.Comment] = append(byPerson[key.Comment], key.Signer)
	}
	for _, key := range removed {
		if t.past[key.Fingerprint] == nil { // a key that its owner added is in no list, and had the owner's rights
			t.past[key.Fingerprint] = byPerson[key.Name]
		}
	}
	for fingerprint := range t.past {
		t.byTag[signerTag(fingerprint)] = fingerprint
	}
	return t
}

// listedKeys returns each line of the team's lists once.
func listedKeys(accepted *teamlist.InForce) []teamlist.Key {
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

// admits reports whether a key has ever had the right to write this kind of document. fleet ignores all other documents.
func (t rights) admits(fingerprint, release, kind string) bool {
	return slices.ContainsFunc(t.past[fingerprint], func(key wire.Signer) bool { return mayWrite(key, release, kind) })
}

// mayWrite reports whether a key with these limits may write this kind of document.
func mayWrite(key wire.Signer, release, kind string) bool {
	switch kind {
	case kindVersion, kindVerdict:
		return key.MayPublish(release)
	case kindEntries, kindCopies: // an entry is a file that reaches a machine
		mayBringFiles := !key.Confined() || key.Limits.Files
		return key.MayPublish(release) && mayBringFiles
	}
	return isFull(key) // an index excuses missing versions
}

func isFull(key wire.Signer) bool { return key.Kind() == wire.SignerFull }

// wasFull reports whether a key belongs, or once belonged, to a full member.
func (t rights) wasFull(fingerprint string) bool {
	return slices.ContainsFunc(t.past[fingerprint], isFull)
}

// wasNarrowed reports whether a key that is no longer full has been both full and limited. A limited key can still write to
// the depot, and can give a document any date, so its documents may not come from its time as a full key.
func (t rights) wasNarrowed(fingerprint string) bool {
	if key, listed := teamlist.FindKey(t.keys, fingerprint); listed && isFull(key.Signer) {
		return false
	}
	wasLimited := slices.ContainsFunc(t.past[fingerprint], func(key wire.Signer) bool { return !isFull(key) })
	return wasLimited && t.wasFull(fingerprint)
}

// reaches reports whether a key is or was valid on the machine with this address. The address "" asks about all machines.
func (t rights) reaches(fingerprint, address string) bool {
	return slices.ContainsFunc(t.past[fingerprint], func(key wire.Signer) bool { return key.CountsOn(address) })
}

// withEarlierScripts returns a key that may also run the earlier texts of its scripts, so that updating a script does not
// hold the published versions.
func (t rights) withEarlierScripts(key wire.Signer) wire.Signer {
	if !key.Confined() {
		return key
	}
	allowed := map[string]bool{}
	for _, script := range key.Limits.Scripts {
		allowed[script.Name] = true
	}
	limits := *key.Limits
	limits.Scripts = slices.Clone(limits.Scripts)
	for _, earlier := range t.past[key.Fingerprint] {
		if earlier.Limits == nil {
			continue
		}
		for _, script := range earlier.Limits.Scripts {
			if allowed[script.Name] {
				limits.Scripts = append(limits.Scripts, script)
			}
		}
	}
	key.Limits = &limits
	return key
}

// trustOf returns what a key may do with a release today.
func (t rights) trustOf(fingerprint, release string) trust {
	key, counts := teamlist.FindKey(t.keys, fingerprint)
	switch {
	case !counts, key.Expired(t.now), !key.MayPublish(release):
		return former
	case key.Kind() != wire.SignerFull:
		return limited
	}
	return full
}

// mayAddEntries reports whether a key may write entries and copies today.
func (t rights) mayAddEntries(fingerprint, release string) bool {
	key, _ := teamlist.FindKey(t.keys, fingerprint)
	return t.trustOf(fingerprint, release) != former && mayWrite(key.Signer, release, kindEntries)
}

// signerOf returns the fingerprint for the tag in a document's name, or "" for a stranger.
func (t rights) signerOf(o object) string { return t.byTag[o.signer] }

// personOf returns the name of a key's holder.
func (t rights) personOf(fingerprint string) string {
	if key, counts := teamlist.FindKey(t.keys, fingerprint); counts {
		return key.Comment
	}
	for _, key := range t.former {
		if key.Fingerprint == fingerprint {
			return key.Name
		}
	}
	return fingerprint
}
