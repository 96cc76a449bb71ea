package team

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/cli/support/teamautosave"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/keyring"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/team"
	"fleet.example/fleet/core/workstation/teamdir"
)

// keysWithAmendedLimits returns the keys for --keep-limits.
func (opts *addOptions) keysWithAmendedLimits(c *factory.Call) ([]wire.Signer, error) {
	p, err := teamautosave.RequireTeamPlane(c)
	if err != nil {
		return nil, err
	}

	var named []wire.Signer
	switch {
	case wire.IsFingerprint(opts.keyFile):
		named = []wire.Signer{{Fingerprint: strings.TrimSuffix(opts.keyFile, "=")}}
	case opts.keyFile != "":
		if named, err = keyring.ReadPublicKeys(c.Call, "--key", opts.keyFile); err != nil {
			return nil, err
		}
	}

	keys, err := opts.WithCurrentLimits(&p.Team().MemberList.Roster, named)
	if err != nil {
		return nil, err
	}

	for i := range keys {
		if keys[i], err = opts.keyLimits.AmendKeyLimits(keys[i], time.Now()); err != nil {
			return nil, fmt.Errorf("with --keep-limits: %w", err)
		}
	}

	return keys, nil
}

// printRightsChange prints an existing member's keys before and after the change.
func (opts *addOptions) printRightsChange(c *factory.Call, p *localstate.Plane, change team.RightsChange) error {
	if len(change.KeysBefore) == 0 || c.WantsJSON() {
		return nil
	}

	machines, err := c.Factory.Dirs.AcceptedTeamMachines(p.Team())
	if err != nil {
		return err
	}

	for _, key := range change.KeysAfter {
		before := "not in the member list"
		if earlier, listed := teamlist.FindKey(change.KeysBefore, key.Fingerprint); listed {
			before = describeRights(earlier, machines)
		}
		c.Notef("%s's key %s", opts.MemberName, key.Fingerprint)
		if after := describeRights(key, machines); after == before {
			c.Notef("  unchanged: %s", after)
		} else {
			c.Notef("  before: %s\n  after:  %s", before, after)
		}
	}

	return nil
}

func describeRights(key teamlist.Key, machines []teamdir.Machine) string {
	work := "run anything"
	switch {
	case key.Admin:
		work = "administrator, run anything"
	case key.Kind() == wire.SignerFull:
		work = "member, run anything"
	case key.HasAllowlist():
		work = signerfile.DescribeRights(key.Signer)
	}

	where := "all machines"
	if key.Limits != nil && len(key.Limits.OnMachineTags) > 0 {
		var names []string
		for _, m := range machines {
			if key.IsValidOnMachine(m.AudienceKey) {
				names = append(names, m.DisplayName())
			}
		}
		where = cmp.Or(foldNames(names), "no machine")
	}

	end := "with no expiry"
	if !key.ExpiresAt().IsZero() {
		end = "until " + key.Limits.ValidUntil.DisplayLocal()
	}

	return work + ", on " + where + ", " + end
}

// confirmWidening asks for confirmation if the command gives an existing member more rights. That is often an accident,
// because limits that are not repeated on the command line are dropped, so a script needs --yes for that. It also names the
// work that the member loses for the same reason.
func (opts *addOptions) confirmWidening(ctx context.Context, c *command.Call, change team.RightsChange) error {
	question := "Give " + opts.MemberName + " these wider permissions (yes/no)? "
	if lost := change.LostWork(); len(lost) > 0 {
		c.Notef("fleet: warning: this command no longer allows %s: %s", opts.MemberName, strings.Join(lost, "; "))
		c.Notef("  a flag such as --allow-script replaces all of its earlier values, so repeat those that you want to keep")
		question = "Replace " + opts.MemberName + "'s permissions (yes/no)? "
	}

	gains := change.Gains()
	if len(gains) == 0 {
		return nil
	}

	var texts []string
	for _, gain := range gains {
		texts = append(texts, string(gain))
	}

	c.Notef("fleet: warning: this command lets %s %s", opts.MemberName, strings.Join(texts, "; "))
	if slices.ContainsFunc(gains, team.RightsGain.DropsLimit) {
		c.Notef("  without --keep-limits, any limit that you do not specify again is removed")
		return c.RequireConsent(ctx, opts.yes, "removes a limit", question)
	}

	return c.ConfirmIfInteractive(ctx, opts.yes, question)
}
