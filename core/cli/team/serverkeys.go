package team

import (
	"context"

	depotcli "fleet.example/fleet/core/cli/depot"
	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/cli/support/serverkeys"
	"fleet.example/fleet/core/cli/support/teamautosave"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/workstation/team"
	"fleet.example/fleet/core/workstation/teamdir"
)

func isAdmin(v *teamdir.View, name string) bool {
	member := v.MemberList.Member(name)
	return member != nil && member.Admin
}

// printServerKeysReminder reminds the user of the two keys that the team neither shares nor revokes, when an administrator
// comes or goes.
func printServerKeysReminder(c *command.Call, name string, isAdded bool) {
	if isAdded {
		c.Notef("To restore the server, %s also needs fleet-recovery.key and root.key. fleet does not share them, so use your password manager.", name)
		return
	}
	team.FollowUps{serverKeysFollowUp(name)}.Print(c)
}

func serverKeysFollowUp(formerAdmin string) team.FollowUp {
	return team.FollowUpf(team.AccessRemains, "If %s had the server keys or first.backup", formerAdmin).WithCommand("fleet setup USER@HOST --new-keys")
}

// OpenServer connects to the server whose keys a command replaces. The caller must close it.
func OpenServer(ctx context.Context, e *installenv.Env, request install.Options, approvesSudo bool) (*serverkeys.Server, error) {
	return serverkeys.Open(ctx, e, request, approvesSudo, serverkeys.Operations{UseDepot: depotcli.UseNewPin, WriteInvitation: writeInvitation})
}

// writeInvitation invites an existing member again. The member list does not change, so the machines need no sync.
func writeInvitation(ctx context.Context, c *factory.Call, member, path string) error {
	p, err := teamautosave.RequireTeamPlane(c)
	if err != nil {
		return err
	}
	if err := p.Team().Mode().RequireChain("an invitation"); err != nil {
		return err
	}

	if me, _ := p.Team().KeyHolder(p.Login().KeyFingerprint()); me == nil || !me.Admin {
		return fault.New(fault.Refused, "not_an_admin", "only a team administrator can invite a member")
	}

	file := &invitationFile{path: path, member: member}
	return file.grantLoginAndWrite(ctx, c, p)
}

// RecoveryFollowUps is team.RecoveryFollowUps for the state that a command's steps have left. It belongs at the end of the output.
func RecoveryFollowUps(c *factory.Call, isPinFinal bool) (tasks team.FollowUps) {
	_ = teamautosave.WithCurrentState(c.Call, func(c *factory.Call) error { // the steps have reported the error
		p, err := c.Factory.Plane()
		if err == nil {
			tasks = team.RecoveryFollowUps(c.Factory.Dirs, p, isPinFinal)
		}
		return err
	})
	return tasks
}
