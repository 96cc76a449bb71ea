package team

import (
	"context"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/teamdir"
)

// PlanTheft returns what was on a member's laptop, and what its removal will do to the team. The removal re-signs the records that
// show it, so call PlanTheft first.
func PlanTheft(ctx context.Context, deps Deps, r Removal) (*Theft, *Review, error) {
	editor, err := OpenSigningEditor(ctx, deps)
	if err != nil {
		return nil, nil, err
	}
	defer editor.Close()

	v := &editor.Accepted.View
	if err := editor.RequireAdmin(); err != nil {
		return nil, nil, err
	}
	if err := v.Mode().RequireChain("fleet team stolen"); err != nil {
		return nil, nil, err
	}

	everyKey := (&Removal{MemberName: r.MemberName}).keysToRemove(v)
	if len(everyKey) > 0 && slices.Equal(r.keysToRemove(v), everyKey) { // a member cannot stay without a key
		r.Fingerprint = ""
	}
	list, keys, err := r.NextList(v, time.Now())
	if err != nil {
		return nil, nil, err
	}

	theft := &Theft{Member: r.MemberName, Since: r.StolenAt, Keys: append(keys, r.AlreadyRemovedKeys(v)...)}
	theft.HasNoHistory = len(keys) == 0 // an earlier removal has kept their changes
	if member := v.MemberList.Member(r.MemberName); member != nil {
		theft.WasAdmin = member.Admin
	}
	if slices.Contains(theft.Keys, editor.signerFingerprint) {
		return nil, nil, errOwnKeyStolen(r.MemberName)
	}

	introduced := editor.Accepted.KeysIntroducedBy(theft.Keys)
	for _, key := range v.MemberList.Keys() {
		isOthers := key.Comment != r.MemberName && key.Fingerprint != editor.signerFingerprint
		switch {
		case !isOthers || !slices.Contains(introduced, key.Fingerprint):
		case isDangerousJobKey(key):
			theft.Jobs = append(theft.Jobs, ExposedJob{Name: key.Comment, Key: key.Fingerprint, AddAgain: addAgainCommand(key)})
		case !slices.Contains(theft.OthersAdded, key.Comment):
			theft.OthersAdded = append(theft.OthersAdded, key.Comment)
		}
	}

	if !theft.HasNoHistory {
		if err := planRevert(editor, r, list.Roster, theft); err != nil {
			return nil, nil, err
		}
	}

	theft.Images = r.liveImages(editor)
	if len(keys) == 0 {
		return theft, new(Review), nil
	}

	review, err := r.reviewTheft(editor, list.Roster, theft)
	return theft, review, err
}

// reviewTheft returns the review that the removal will have, unless the team changes meanwhile.
func (r Removal) reviewTheft(editor *Editor, roster teamlist.Roster, theft *Theft) (*Review, error) {
	r.StolenAt = r.StolenAt.Truncate(time.Second) // as in Theft.SinceFlagValue
	r.KeepsTeamChanges = theft.HasNoHistory
	plan, err := r.planDistrust(editor, roster)
	if err != nil {
		return nil, err
	}

	theft.Losses.Keys = lostKeys(&editor.Accepted.View, theft.AddedKeys, theft.Member)
	review := r.reviewOf(editor, plan)
	review.KeepsTeamChanges = r.KeepsTeamChanges
	review.addOrigins(editor, theft.AllKeys())
	return review, nil
}

// planRevert sets theft.AddedKeys, and theft.HasNoHistory if this user cannot revert the team's changes by time.
func planRevert(editor *Editor, r Removal, roster teamlist.Roster, theft *Theft) error {
	r.StolenAt = r.StolenAt.Truncate(time.Second) // as in Theft.SinceFlagValue
	plan, err := r.planDistrust(editor, roster)
	if fault.CodeOf(err) == "team_no_record" {
		theft.HasNoHistory = true
		return nil
	}
	if err != nil {
		return err
	}

	theft.AddedKeys = keysLeaving(&editor.Accepted.View, &plan.NextRoster, theft.LaptopKeys())
	own := slices.Index(theft.AddedKeys, AddedKey{Member: editor.signingMember.Name, Key: editor.signerFingerprint})
	if own < 0 {
		return nil
	}

	keepsAdmin := slices.ContainsFunc(plan.NextRoster.Members, func(m teamlist.Member) bool { return m.Admin && m.Name != r.MemberName })
	if keepsAdmin || editor.signingMember.Name != r.MemberName {
		return fault.New(fault.Refused, wire.CodeConflict, "a stolen key added or changed your key after --since, so it would be removed too; nothing was changed").
			WithSteps(remedy.Fix("ask another administrator to run this command, or specify a later time"))
	}

	theft.IsOnlyAdmin, theft.HasNoHistory = true, true
	theft.AddedKeys = slices.Delete(theft.AddedKeys, own, own+1)
	return nil
}

// keysLeaving returns the keys that "next" removes from the team, other than the known ones.
func keysLeaving(v *teamdir.View, next *teamlist.Roster, known []string) (leaving []AddedKey) {
	var removed []string
	for _, person := range v.People {
		for _, key := range person.Keys {
			if !next.IsFormerKey(key.Fingerprint) && !slices.Contains(removed, key.AddedWithFingerprint) {
				continue
			}
			removed = append(removed, key.Fingerprint)
			if !slices.Contains(known, key.Fingerprint) {
				leaving = append(leaving, AddedKey{Member: person.Name, Key: key.Fingerprint})
			}
		}
	}
	return leaving
}

func errOwnKeyStolen(member string) error {
	return fault.New(fault.Refused, wire.CodeConflict, "you are signing with a key of %s that would be removed; nothing was changed", member).
		WithSteps(remedy.Fix("add a new key with fleet team add, log in with it, and name the stolen one with --key"))
}

// isDangerousJobKey reports whether a limited key can put a thief's code on machines.
func isDangerousJobKey(key teamlist.Key) bool {
	l := key.Limits
	if l == nil || l.ViewOnly {
		return false
	}
	return l.AllowFiles || len(l.PublishableReleases) > 0 || !key.HasAllowlist()
}

// addAgainCommand returns the command that gives a new key the same limits.
func addAgainCommand(key teamlist.Key) string {
	line := strings.TrimPrefix(key.SignerFileLine(), signerfile.NarrowedKeyPrefix+key.Fingerprint+" ")
	options, _, _ := strings.Cut(line, " "+key.PublicKey)
	return printable.ShellCommand("printf", `%s %s\n`, options) + ` "$(cat NEW.pub)" | ` +
		printable.ShellCommand("fleet", "team", "add", key.Comment, "--key", "/dev/stdin", "--invite", key.Comment+"-new.invite")
}

// RemovalsOf returns the removals that distrust exactly these keys of a member, or finish that. They spare a key that the member has
// received since.
func RemovalsOf(v *teamdir.View, member string, keys []string) (removals []Removal) {
	isOther := func(key teamdir.Key) bool {
		return !slices.Contains(keys, key.Fingerprint) && !slices.Contains(keys, key.AddedWithFingerprint)
	}
	if !slices.ContainsFunc(v.People, func(p teamdir.Person) bool { return p.Name == member && slices.ContainsFunc(p.Keys, isOther) }) {
		return []Removal{{MemberName: member, Distrust: true}}
	}

	for _, key := range keys {
		removals = append(removals, Removal{MemberName: member, Fingerprint: key, Distrust: true})
	}
	return removals
}

// Replan completes the plan of a theft whose keys are still in the team, because this run may be on another workstation, or have an
// earlier time. The review is never nil.
func (t *Theft) Replan(ctx context.Context, deps Deps) (*Review, error) {
	v := deps.Plane.Team()
	removals := RemovalsOf(v, t.Member, t.Keys)
	first := slices.IndexFunc(removals, func(r Removal) bool { return len(r.keysToRemove(v)) > 0 })
	if first < 0 {
		return new(Review), nil
	}

	r := removals[first]
	r.StolenAt = t.Since
	now, review, err := PlanTheft(ctx, deps, r)
	if err != nil {
		return new(Review), err
	}

	t.IsOnlyAdmin = now.IsOnlyAdmin
	t.HasNoHistory = t.HasNoHistory || now.HasNoHistory
	for _, added := range now.AddedKeys {
		if !slices.Contains(t.AllKeys(), added.Key) {
			t.AddedKeys = append(t.AddedKeys, added)
		}
	}
	t.Losses.Add(now.Losses)
	return review, nil
}
