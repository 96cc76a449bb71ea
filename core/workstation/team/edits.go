package team

import (
	"context"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/teamdir"
)

// AddOwnKey implements fleet team add-key: it adds another SSH key for the member who is signing.
func AddOwnKey(ctx context.Context, deps Deps, key wire.Signer) error {
	editor, err := OpenSigningEditor(ctx, deps)
	if err != nil {
		return err
	}
	defer editor.Close()

	v := &editor.Accepted.View
	name := editor.signingMember.Name
	line := teamdir.FormatKeyLine(key, name)
	switch holder, _ := v.KeyHolder(key.Fingerprint); {
	case holder != nil && holder.Name == name:
		return nil
	case holder != nil:
		return fault.New(fault.Refused, wire.CodeConflict, "the key %s belongs to %s", key.Fingerprint, holder.Name)
	case v.MemberList.IsFormerKey(key.Fingerprint):
		return fault.New(fault.Refused, wire.CodeConflict, "an administrator removed the key %s from the team", key.Fingerprint).
			WithSteps(remedy.Fix("create a new key with ssh-keygen -t ed25519"))
	}

	err = editor.WriteKeyAddition(name, teamdir.KindKey, line)
	return editor.rereadAfterWrite(ctx, err)
}

// RemoveFromList is Apply for a command that has no list of tasks. It prints everything, and asks nothing.
func (r *Removal) RemoveFromList(ctx context.Context, deps Deps) error {
	outcome, err := r.Apply(ctx, deps, func(review *Review) error {
		review.Print(deps)
		return nil
	})
	outcome.FollowUps(deps.Plane.Team()).Print(deps)
	return err
}

// Apply writes the member list without the member or key. It does nothing if they were already removed. With Distrust, it first
// passes what will be discarded to "agree", and stops if that returns an error.
func (r *Removal) Apply(ctx context.Context, deps Deps, agree func(*Review) error) (outcome RemovalOutcome, err error) {
	editor, err := OpenSigningEditor(ctx, deps)
	if err != nil {
		return outcome, err
	}
	defer editor.Close()

	if err := editor.RequireAdmin(); err != nil {
		return outcome, err
	}

	list, keys, err := r.NextList(&editor.Accepted.View, time.Now())
	switch {
	case err != nil:
	case len(keys) == 0 && r.Distrust && !r.MayBeDone:
		deps.Notef("fleet: these keys were already removed by an earlier member list, so --distrust has nothing to discard")
	case len(keys) == 0:
	case r.Distrust:
		outcome, err = r.confirmAndDistrust(ctx, editor, list.Roster, agree)
	default:
		outcome.ListChangeOutcome, err = editor.replaceList(ctx, list)
	}
	if err != nil || len(keys) == 0 {
		return outcome, err
	}

	switch {
	case deps.Quiet:
	case deps.IsBrief && r.Distrust: // the review has the keys
		deps.Notef("list %d removes %s of %s", list.SequenceNumber+1, phrase.CountWithNoun(len(keys), "key", "keys"), r.MemberName)
	default:
		deps.Notef("list %d removes these keys of %s: %s", list.SequenceNumber+1, r.MemberName, strings.Join(keys, ", "))
	}

	outcome.member = r.MemberName
	outcome.signer = editor.signingMember.Name
	return outcome, nil
}

// KeepOutsideKeys implements fleet team sync --keep. It records in the member list that these keys, which are not in the team, may
// stay wherever they already have access, so that fleet stops reporting them. It grants them nothing new.
func KeepOutsideKeys(ctx context.Context, deps Deps, fingerprints []string) error {
	if err := deps.Plane.Team().Mode().RequireChain("--keep"); err != nil {
		refusal := fault.Of(err)
		refusal.Code = wire.CodeConflict // scripts expect this code from --keep
		return refusal
	}

	editor, err := OpenSigningEditor(ctx, deps)
	if err != nil {
		return err
	}
	defer editor.Close()

	if err := editor.RequireAdmin(); err != nil {
		return err
	}

	list := editor.Accepted.View.MemberList.Clone()
	before := len(list.KeptOutsideKeys)
	for _, fingerprint := range fingerprints {
		if !slices.Contains(list.KeptOutsideKeys, fingerprint) {
			list.KeptOutsideKeys = append(list.KeptOutsideKeys, fingerprint)
		}
	}

	if len(list.KeptOutsideKeys) == before {
		return nil
	}
	if err := editor.ReplaceList(ctx, list); err != nil {
		return err
	}

	deps.Notef("list %d keeps the keys%s", list.SequenceNumber+1, TextIfGit(deps.Plane.Team(), "; commit the directory"))
	return nil
}
