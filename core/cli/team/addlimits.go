package team

import (
	"context"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/cli/support/teamautosave"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/team"
	"fleet.example/fleet/core/workstation/teamdir"
)

// limitFlags returns the flags that narrow the keys.
func (opts *addOptions) limitFlags() command.Flags {
	return opts.keyLimits.TeamFlags().With(
		command.Strings(&opts.onMachines, "on", "restrict limited keys to these `MACHINES`: names, or a selector such as site=moor"))
}

// checkLimits refuses limits that the team or the member cannot have.
func (opts *addOptions) checkLimits(p *localstate.Plane, keys []wire.Signer) error {
	isLimited := func(key wire.Signer) bool { return key.Kind() != wire.SignerFull }
	if len(opts.onMachines) > 0 || slices.ContainsFunc(keys, wire.Signer.NeedsAccessFeature) {
		if opts.Admin {
			return fault.Usagef("cannot use --admin with --on, --allow-fetch or --view")
		}
		if err := p.Team().Mode().RequireUpgraded("a key with --on, --allow-fetch or --view"); err != nil {
			return err
		}
	}

	if slices.ContainsFunc(keys, signerfile.MayMakeReleasePatches) {
		if err := p.Team().Mode().RequireUpgraded("a key with --allow-patches"); err != nil {
			return err
		}
	}

	if opts.invitePath == "" || !slices.ContainsFunc(keys, isLimited) {
		return nil
	}

	list, err := opts.NextList(p.Team(), keys)
	if err != nil {
		return err
	}

	for _, key := range list.Keys() {
		if key.Comment == opts.MemberName && !isLimited(key.Signer) {
			return fault.Usagef("a limited key cannot log in as %s, who also has a key with full access", opts.MemberName).
				WithSteps(remedy.Fix("add the limited key under a separate name"))
		}
	}

	return p.Team().Mode().RequireUpgraded("--invite for a limited key")
}

// warnIfPatchesNeedInvite warns if --allow-patches will have no effect yet. Release files are encrypted for the age key in a
// job's invitation, so the job needs one.
func (opts *addOptions) warnIfPatchesNeedInvite(c *factory.Call, accepted *teamdir.AcceptedState, keys []wire.Signer) {
	isUninvited := func(key wire.Signer) bool {
		return signerfile.MayMakeReleasePatches(key) && accepted.ReusableInvitationAgeKey(key.Fingerprint, time.Now()) == ""
	}
	if opts.invitePath == "" && slices.ContainsFunc(keys, isUninvited) {
		c.Notef("fleet: warning: --allow-patches has no effect until %s gets a new invitation: %s", opts.MemberName, team.InviteCommand(opts.MemberName))
	}
}

// limitToMachines applies --on.
func (opts *addOptions) limitToMachines(ctx context.Context, c *factory.Call, p *localstate.Plane, keys []wire.Signer) ([]wire.Signer, error) {
	if len(opts.onMachines) == 0 {
		return keys, nil
	}

	scope, err := team.ParseScope("--on", opts.onMachines)
	if err != nil {
		return nil, err
	}

	fetchAdmittedMachineKeys(ctx, c, p)
	if err := team.SavePendingChanges(ctx, factory.TeamDeps(c, p, opts.sync.OrderOptions.SignKeyFile)); err != nil {
		return nil, err
	}

	machines, err := c.Factory.Dirs.AcceptedTeamMachines(p.Team())
	if err != nil {
		return nil, err
	}

	keys, chosen, err := scope.RestrictKeys(keys, machines)
	if err != nil {
		return nil, err
	}

	var names []string
	for _, m := range chosen {
		if m.AudienceKey == "" {
			c.Notef("fleet: skipped %s, because the team does not have its encryption key; rerun this command after it joins", m.DisplayName())
		} else {
			names = append(names, m.DisplayName())
		}
	}

	if !c.WantsJSON() {
		c.Notef("--on selects: %s", foldNames(names))
		c.Notef("--on limits where the key can act, but the key still sees all machines")
	}

	return keys, nil
}

// keysWithNewExpiry applies --until to the member's keys that already have an expiry, or to the one whose fingerprint is
// in --key. It fails if those keys expire at different times.
func (opts *addOptions) keysWithNewExpiry(c *factory.Call) ([]wire.Signer, error) {
	p, err := teamautosave.RequireTeamPlane(c)
	if err != nil {
		return nil, err
	}

	var own []wire.Signer
	for _, member := range p.Team().People {
		if member.Name == opts.MemberName {
			own = team.SignersOf(member)
		}
	}

	own = slices.DeleteFunc(own, func(key wire.Signer) bool { return key.ExpiresAt().IsZero() })
	if opts.keyFile != "" {
		key, found := signerfile.Find(own, strings.TrimSuffix(opts.keyFile, "="))
		if !found {
			return nil, fault.Usagef("cannot change the expiry: user %s has no expiring key %s", opts.MemberName, opts.keyFile).
				WithSteps(remedy.Inspect("to list the keys", "team", "status"))
		}
		own = []wire.Signer{key}
	}

	if slices.ContainsFunc(own, func(key wire.Signer) bool { return !key.ExpiresAt().Equal(own[0].ExpiresAt()) }) {
		return nil, fault.Usagef("--key is required: the keys of %s expire at different times", opts.MemberName).
			WithSteps(
				remedy.Fix("rerun the command with --key and the fingerprint of one key"),
				remedy.Inspect("to list the keys", "team", "status"),
			)
	}

	keys, err := opts.keyLimits.UpdateExpiringKeys(own, time.Now())
	if err == nil && len(keys) == 0 {
		err = fault.Usagef("--key is required: user %s has no expiring key to apply --until to", opts.MemberName)
	}

	return keys, err
}

// updatePlaneAccess updates the member's role and limits at the plane to match the member list, if the member already has a
// login.
func (opts *addOptions) updatePlaneAccess(ctx context.Context, c *factory.Call, p *localstate.Plane, change team.RightsChange) error {
	revokesAdmin := opts.AdminSet && !opts.Admin
	demote := revokesAdmin || change.RestrictsFullKey()
	invitationDoesTheRest := opts.invitePath != "" && !demote
	if !p.Team().Mode().IsUpgraded() || invitationDoesTheRest {
		return nil
	}
	_, client, err := c.Factory.ConnectPlane()
	if err != nil {
		return err
	}
	return team.UpdatePlaneAccess(ctx, factory.TeamDeps(c, p, ""), client, opts.MemberName, demote)
}
