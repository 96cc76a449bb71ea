package team

import (
	"cmp"
	"context"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/cmdflags"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/ssh/hostkey"
	"fleet.example/fleet/core/workstation/team"
	"fleet.example/fleet/core/workstation/teamdir"
)

// confirmTeam reads a directory, and has the user confirm its team if it is new to this workstation. "invited" is the pin in the
// user's invitation, or "".
func confirmTeam(ctx context.Context, c *factory.Call, dir string, invited teamlist.Digest) (*teamdir.View, error) {
	g := cmdflags.GlobalsOf(c.Call)
	admin := strings.TrimSuffix(g.TeamAdminFingerprint, "=")
	if admin != "" {
		if err := hostkey.CheckFingerprintSyntax(admin); err != nil {
			return nil, err
		}
	}

	if err := g.CheckTeamPinFormat(); err != nil {
		return nil, err
	}

	pin := cmp.Or(g.TeamPin, string(invited), admin)
	origin, err := team.Identify(dir, pin)
	if err != nil {
		return nil, err
	}

	if err := team.CheckNoOtherTeam(c.Factory.Dirs, nil, dir, origin.TeamID); err != nil {
		return nil, err
	}

	accepted, err := team.Accept(ctx, c.Factory.Dirs, origin.TeamID, dir, pin)
	if fault.CodeOf(err) == team.CodeUnconfirmed && c.Interactive() && !c.WantsJSON() {
		if err := askToConfirmPin(ctx, c.Call, origin); err != nil {
			return nil, err
		}
		accepted, err = team.Accept(ctx, c.Factory.Dirs, origin.TeamID, dir, cmp.Or(string(origin.ListPin), origin.AdminFingerprint))
	}
	if err != nil {
		return nil, err
	}

	return &accepted.View, nil
}

func askToConfirmPin(ctx context.Context, c *command.Call, origin teamdir.ClaimedTeam) error {
	question := "Have you confirmed this pin through another source (yes/no)? "
	if origin.ListPin != "" {
		c.Notef("According to the directory, %s signed the latest member list, whose pin is %s.", origin.SigningAdminName, origin.ListPin)
	} else {
		c.Notef("According to the directory, %s created the team with the key %s.", origin.SigningAdminName, origin.AdminFingerprint)
		question = "Have you confirmed this fingerprint through another source (yes/no)? "
	}

	agreed, err := c.Confirm(ctx, question)
	if err != nil || agreed {
		return err
	}

	return fault.New(fault.Refused, team.CodeUnconfirmed, "the team was not confirmed")
}
