package team

import (
	"fleet.example/fleet/core/command"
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
