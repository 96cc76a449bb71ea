package team

import (
	"cmp"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/teamdir"
)

// The roles of a team's keys. The package's documentation says what each may do.
const (
	RoleAdmin   = "administrator"
	RoleMember  = "member"
	RoleLimited = "limited"
	RoleViewer  = "viewer"
)

// roleOf returns the role of one of a member's keys.
func roleOf(member teamdir.Person, key teamdir.Key) string {
	rights, _ := teamlist.ParseSignerLine(key.SignerLine) // teamdir has checked the line
	switch {
	case rights.IsViewOnly():
		return RoleViewer
	case key.Limited: // limits also apply to an administrator's key
		return RoleLimited
	case key.AddedWithFingerprint != "": // it is not in the member list itself, so machines would refuse a list that it signed
		return RoleMember
	case member.Admin:
		return RoleAdmin
	}

	return RoleMember
}

// A RightsGain is one way in which a change to the member list gives a member more rights. Its text completes the sentence
// "This lets NAME …".
type RightsGain string

// The gains. The package's documentation has the rule for each.
const (
	GainAdmin        RightsGain = "add and remove members"
	GainMember       RightsGain = "read and change everything that the team shares"
	GainRunAnything  RightsGain = "run anything"
	GainNewWork      RightsGain = "run, fetch or publish something new"
	GainPatches      RightsGain = "read the files that others publish in its releases"
	GainAllMachines  RightsGain = "work on all machines"
	GainMoreMachines RightsGain = "work on more machines"
	GainNoExpiry     RightsGain = "keep access with no expiry date"
	GainLaterExpiry  RightsGain = "keep access longer"
)

// DropsLimit reports whether the gain removes a limit altogether. This can happen by accident, when an administrator
// re-adds a key and forgets a flag such as --until.
func (g RightsGain) DropsLimit() bool {
	return slices.Contains([]RightsGain{GainMember, GainRunAnything, GainAllMachines, GainNoExpiry}, g)
}

// RightsChange has the keys of one member before and after a change of the list.
type RightsChange struct{ KeysBefore, KeysAfter []teamlist.Key }

// NewRightsChange returns a member's keys in two rosters.
func NewRightsChange(member string, before, after *teamlist.Roster) RightsChange {
	return RightsChange{KeysBefore: ListedKeys(before, member), KeysAfter: ListedKeys(after, member)}
}

// ListedKeys returns the keys that a roster has for a member.
func ListedKeys(roster *teamlist.Roster, member string) []teamlist.Key {
	return slices.DeleteFunc(roster.Keys(), func(key teamlist.Key) bool { return key.Comment != member })
}

// Gains returns what the member may do only after the change. It returns nothing for a new member, who had no limits
// that a forgotten flag could drop.
func (c RightsChange) Gains() (gains []RightsGain) {
	if len(c.KeysBefore) == 0 {
		return nil
	}
	for _, key := range c.KeysAfter {
		for _, gain := range c.gainsOf(key) {
			if !slices.Contains(gains, gain) {
				gains = append(gains, gain)
			}
		}
	}
	return gains
}

// gainsOf returns what one key gains. An existing key is compared only with its own earlier rights, because it may be
// stored somewhere less safe than the member's other keys. A new key is compared with the member's most similar
// existing key.
func (c RightsChange) gainsOf(key teamlist.Key) []RightsGain {
	if earlier, listed := teamlist.FindKey(c.KeysBefore, key.Fingerprint); listed {
		return gainsOver(earlier, key)
	}
	var comparisons [][]RightsGain
	for _, earlier := range c.KeysBefore {
		comparisons = append(comparisons, gainsOver(earlier, key))
	}
	return slices.MinFunc(comparisons, func(a, b []RightsGain) int { return cmp.Compare(len(a), len(b)) })
}

// LostWork returns the commands, scripts, releases and directories that drop out of a limited key's allowlist. A script whose
// content changes under the same name is not lost.
func (c RightsChange) LostWork() (lost []string) {
	byName := func(key teamlist.Key) []string {
		limits := limitsOf(key.Signer)
		limits.AllowedScripts = signerfile.RunnableScripts(&limits)
		for i, script := range limits.AllowedScripts {
			limits.AllowedScripts[i].SHA256 = script.Name
		}
		return allowlistEntries(&limits)
	}

	for _, key := range c.KeysAfter {
		earlier, listed := teamlist.FindKey(c.KeysBefore, key.Fingerprint)
		if listed && key.HasAllowlist() {
			remaining := byName(key)
			lost = append(lost, slices.DeleteFunc(byName(earlier), func(work string) bool { return slices.Contains(remaining, work) })...)
		}
	}

	slices.Sort(lost)
	return slices.Compact(lost)
}

// RestrictsFullKey reports whether the change turns a full key into a limited one.
func (c RightsChange) RestrictsFullKey() bool {
	return slices.ContainsFunc(c.KeysBefore, func(earlier teamlist.Key) bool {
		key, _ := teamlist.FindKey(c.KeysAfter, earlier.Fingerprint)
		return isFull(earlier.Signer) && !isFull(key.Signer)
	})
}

func isFull(key wire.Signer) bool { return key.Kind() == wire.SignerFull }

// limitsOf returns empty limits for a key that has none.
func limitsOf(key wire.Signer) wire.SignerLimits { return *cmp.Or(key.Limits, &wire.SignerLimits{}) }

func gainsOver(before, after teamlist.Key) []RightsGain {
	gains := []RightsGain{
		allowlistGain(before.Signer, after.Signer),
		releaseReadGain(before.Signer, after.Signer),
		machineGain(before.Signer, after.Signer),
		expiryGain(before.ExpiresAt(), after.ExpiresAt()),
		roleGain(before, after),
	}
	return slices.DeleteFunc(gains, func(gain RightsGain) bool { return gain == "" })
}

func roleGain(before, after teamlist.Key) RightsGain {
	switch {
	case after.Admin && !before.Admin:
		return GainAdmin
	case isFull(after.Signer) && !isFull(before.Signer):
		return GainMember
	}
	return ""
}

func allowlistGain(before, after wire.Signer) RightsGain {
	switch {
	case !before.HasAllowlist(): // the key could already run anything
		return ""
	case !after.HasAllowlist():
		return GainRunAnything
	case !containsAll(allowlistEntries(before.Limits), allowlistEntries(after.Limits)):
		return GainNewWork
	}
	return ""
}

func releaseReadGain(before, after wire.Signer) RightsGain {
	couldRead := isFull(before) || signerfile.MayMakeReleasePatches(before)
	if !couldRead && signerfile.MayMakeReleasePatches(after) {
		return GainPatches
	}
	return ""
}

// allowlistEntries lists everything that the limits allow, as strings that can be compared between two keys.
func allowlistEntries(limits *wire.SignerLimits) (work []string) {
	for _, argv := range limits.AllowedCommands {
		work = append(work, "command "+signerfile.FormatCommand(argv))
	}

	for _, script := range signerfile.RunnableScripts(limits) {
		work = append(work, "script "+script.SHA256)
	}

	for _, release := range limits.PublishableReleases {
		work = append(work, "release "+release)
	}

	for _, dir := range limits.FetchDirs {
		work = append(work, "fetch "+dir)
	}

	if limits.AllowFiles {
		work = append(work, "files")
	}

	return work
}

func machineGain(before, after wire.Signer) RightsGain {
	was := limitsOf(before).OnMachineTags
	now := limitsOf(after).OnMachineTags
	switch {
	case len(was) == 0: // the key was not limited to some machines
		return ""
	case after.IsViewOnly(): // a viewer works on no machine
		return ""
	case len(now) == 0:
		return GainAllMachines
	case !containsAll(was, now):
		return GainMoreMachines
	}

	return ""
}

// expiryGain returns the gain from changing a key's expiry time, or "". The zero time means "never expires".
func expiryGain(before, after time.Time) RightsGain {
	switch {
	case before.IsZero():
		return ""
	case after.IsZero():
		return GainNoExpiry
	case after.After(before):
		return GainLaterExpiry
	}
	return ""
}

func containsAll(set, subset []string) bool {
	return !slices.ContainsFunc(subset, func(item string) bool { return !slices.Contains(set, item) })
}
