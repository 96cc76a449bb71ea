package team

import (
	"context"
	"slices"
	"time"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/teamdir"
)

// KeyReplacement replaces one of a full member's keys. It writes two member lists: the first adds the new key, and the
// second removes the old one. The member always has a working key, so an interrupted replacement is safe to repeat.
type KeyReplacement struct {
	Member         string
	OldFingerprint string // a fingerprint
	NewKey         wire.Signer
}

// PlanKeyReplacement checks that the member list allows replacing the key "old" with "next". It also succeeds if an
// interrupted run already removed the old key.
func PlanKeyReplacement(v *teamdir.View, old string, next wire.Signer) (KeyReplacement, error) {
	r := KeyReplacement{OldFingerprint: old, NewKey: next}
	member, key := v.KeyHolder(old)
	holder, nextKey := v.KeyHolder(next.Fingerprint)
	if holder != nil && len((&Removal{MemberName: holder.Name, Fingerprint: old}).AlreadyRemovedKeys(v)) > 0 && !nextKey.Limited {
		r.Member = holder.Name
		return r, nil
	}

	switch {
	case member == nil:
		return r, fault.New(fault.NotFound, wire.CodeNotFound, "the team has no key %s", old).WithSteps(remedy.Inspect("to list the keys", "team", "status"))
	case old == next.Fingerprint:
		return r, fault.Usagef("the new key is the same as the old key %s", old)
	case key.Limited, key.AddedWithFingerprint != "": // the new key would get more rights
		return r, fault.New(fault.Refused, wire.CodeConflict, "the key %s is limited, or was added with fleet team add-key", old).
			WithSteps(removeKeyStep("add the new key in the same way, and then", member.Name, old))
	case holder != nil && holder.Name != member.Name:
		return r, fault.New(fault.Refused, wire.CodeConflict, "the key %s belongs to %s", next.Fingerprint, holder.Name)
	case v.MemberList.IsFormerKey(next.Fingerprint):
		return r, fault.New(fault.Refused, wire.CodeConflict, "an administrator removed the key %s from the team", next.Fingerprint)
	}

	for _, added := range member.Keys {
		if added.AddedWithFingerprint == old && added.Fingerprint != next.Fingerprint {
			return r, fault.New(fault.Refused, wire.CodeConflict,
				"the key %s was added using the old key, and would be revoked along with it", added.Fingerprint).
				WithSteps(
					remedy.Fix("to keep it", "team", "add", member.Name, "--key", "FILE").WithPlaceholder(),
					removeKeyStep("to revoke it", member.Name, added.Fingerprint),
				)
		}
	}

	r.Member = member.Name
	return r, nil
}

func removeKeyStep(text, member, fingerprint string) remedy.Step {
	return remedy.Remove(text, "team", "rm", member, "--key", fingerprint, "--keep-releases").AsAdmin().Destroying("that key's access")
}

// CheckPlaneAllows returns an error unless the plane will let the caller add the new key and remove the old key.
func (r KeyReplacement) CheckPlaneAllows(ctx context.Context, deps Deps, client *planeclient.Client) error {
	persons, err := client.Persons(ctx)
	if err != nil {
		return err
	}

	grant, err := loadAndPlanGrant(deps, r.Member, persons.Persons, false)
	if err != nil {
		return err
	}

	for _, person := range persons.Persons {
		if person.Name != grant.PlaneUser && hasLoginKey(person, r.NewKey.Fingerprint) {
			return fault.New(fault.Refused, wire.CodeConflict, "the new key already belongs to plane user %s", person.Name)
		}
		if person.Name != deps.Plane.Login().Person() {
			continue
		}
		if err := checkOwnerAndKeyAge(person, deps.Plane.Login().KeyFingerprint(), r.NewKey.Fingerprint); err != nil {
			return err
		}
	}

	return nil
}

// checkOwnerAndKeyAge returns an error unless the plane will let the caller change keys while logged in with any of
// "signers". The caller must be an owner, and none of those keys may have been added too recently (R8).
func checkOwnerAndKeyAge(caller wire.Person, signers ...string) error {
	if caller.Role != wire.RoleOwner {
		return fault.New(fault.Refused, wire.CodeForbidden, "only an owner of the plane can replace a key").
			WithSteps(remedy.Fix("", "person", "role", caller.Name, wire.RoleOwner).PerformedBy("an owner"))
	}

	for _, key := range caller.Keys {
		isYoung := key.CanVouchAt != nil && time.Now().Before(key.CanVouchAt.Time)
		if isYoung && slices.Contains(signers, key.Fingerprint) {
			return fault.New(fault.NotYet, wire.CodeConflict,
				"the key %s was added to the plane recently, and cannot remove other keys until %s", key.Fingerprint, key.CanVouchAt.DisplayLocal())
		}
	}

	return nil
}

// AddNewKey writes the member list that adds the new key. It does nothing if the key is already there.
func (r KeyReplacement) AddNewKey(ctx context.Context, deps Deps) error {
	editor, err := OpenSigningEditor(ctx, deps)
	if err != nil {
		return err
	}
	defer editor.Close()

	if err := editor.RequireAdmin(); err != nil {
		return err
	}

	v := &editor.Accepted.View
	list, err := Addition{MemberName: r.Member}.NextList(v, []wire.Signer{r.NewKey})
	if err != nil || list.Roster.GrantsNoMoreThan(&v.MemberList.Roster) {
		return err
	}

	if _, err := CheckListSize(editor.Accepted.Chain.ListsToSend.SizeWithNextList(list.Roster), &v.MemberList.Roster, &list.Roster); err != nil {
		return err
	}

	return editor.ReplaceList(ctx, list)
}
