package team

import (
	"cmp"
	"context"
	"strconv"
	"strings"
	"time"

	"fleet.example/fleet/core/cli/support/termtable"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/team"
)

// listAccess returns who has access, according to the member list and the plane. If the plane does not respond, it uses
// only the member list.
func listAccess(ctx context.Context, c *factory.Call, p *localstate.Plane) ([]team.Access, error) {
	machines, err := c.Factory.Dirs.AcceptedTeamMachines(p.Team())
	if err != nil {
		return nil, err
	}

	var records team.AccessRecords
	_, client, err := c.Factory.ConnectPlane()
	if err == nil {
		records, err = team.ReadAccessRecords(ctx, client, machines)
	}
	if err != nil && fault.CodeOf(err) != wire.CodeForbidden && !c.WantsJSON() {
		c.Notef("fleet: the table may be missing signers, users and tokens that are not in the member list: %s", fault.Of(err).Msg)
	}

	return team.ListAccess(p.Team(), machines, records, time.Now()), nil
}

// printAccess prints who can do what, where and until when.
func (doc teamDoc) printAccess(c *command.Call) error {
	computers := map[string]string{}
	for _, person := range doc.People {
		computers[person.Name] = strconv.Itoa(len(person.ReaderAgeKeys))
	}

	g := &termtable.Grid{Header: []string{"NAME", "ROLE", "COMPUTERS", "KEY", "PLANE", "ON", "UNTIL", "MAY"}, OptionalColumns: []int{3, 2, 4}}
	for _, a := range doc.Access {
		role, count := a.Role, computers[a.HolderName]
		if !a.InMemberList {
			role, count = "unlisted "+a.Role, "-"
		}
		g.Add(termtable.PlainCells(cmp.Or(a.HolderName, "-"), role, count, cmp.Or(a.KeyFingerprint, "-"),
			planeRoleCell(a), machinesCell(a), untilCell(a), a.MayDo)...)
	}

	if err := g.Write(termtable.ScreenOf(c)); err != nil {
		return err
	}
	if g.OmitsColumns(termtable.ScreenOf(c)) {
		c.Stdout.Printf("(-v adds key fingerprints and the remaining columns)\n")
	}

	for _, a := range doc.Access {
		printAccessMismatches(c.Stdout, a)
	}

	return nil
}

func planeRoleCell(a team.Access) string {
	if a.PlanePerson == "" || a.PlanePerson == a.HolderName {
		return cmp.Or(a.PlaneRole, "-")
	}
	return strings.TrimSpace(a.PlaneRole + " as " + a.PlanePerson)
}

func machinesCell(a team.Access) string {
	if a.Everywhere {
		return "all"
	}
	return cmp.Or(foldNames(a.Machines), "-")
}

func foldNames(names []string) string { return strings.Join(nameset.FoldIntoRanges(names), ",") }

func untilCell(a team.Access) string {
	end := strings.TrimSuffix(a.Until.DisplayLocal(), " 00:00:00")
	switch {
	case a.Until.IsZero():
		return "-"
	case time.Now().Before(a.Until.Time):
		return end
	}
	return "ended " + end
}

// printAccessMismatches reports where a member's key has less or more access than intended.
func printAccessMismatches(out *command.Text, a team.Access) {
	if len(a.MatchesLackingAccess) > 0 {
		out.Printf("these machines now match %s, but do not have %s's key: %s; to add them, run: %s\n", a.Selector, a.HolderName, foldNames(a.MatchesLackingAccess),
			command.Quote("fleet", "team", "add", a.HolderName, "--key", a.KeyFingerprint, "--keep-limits", "--on", a.Selector))
	}
	if len(a.UngrantedReplacements) > 0 {
		out.Printf("these replacements do not have %s's key: %s; once they have joined, run: %s\n", a.HolderName, foldNames(a.UngrantedReplacements), a.RegrantCommand)
	}
	if len(a.OlderAgentMachines) > 0 {
		out.Printf("these agents are too old for %s's limits, and refuse all orders from the key; run: fleet update --or-order %s\n",
			a.HolderName, command.Quote(nameset.FoldIntoRanges(a.OlderAgentMachines)...))
	}

	hasLimitedKey := a.Role == team.RoleLimited || a.Role == team.RoleViewer
	switch {
	case a.PlaneRole == "":
	case a.Role == team.RoleAdmin && a.PlaneRole != wire.RoleOwner:
		out.Printf("%s cannot finish a removal at the plane; as an owner, run: fleet person role %s owner\n", a.HolderName, command.Quote(a.PlanePerson))
	case hasLimitedKey && a.PlaneRole != wire.RoleLimited:
		out.Printf("%s's key is limited, but its login is not; in an upgraded team, run: %s\n", a.HolderName, team.InviteCommand(a.HolderName))
	}
}
