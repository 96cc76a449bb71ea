package team

import (
	"slices"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/team"
	"fleet.example/fleet/core/workstation/teamdir"
)

// printForkAndKeyAdvice says what is left to do in the directory of a team with a chain.
func printForkAndKeyAdvice(c *factory.Call, v *teamdir.View, isLimited bool) {
	for _, side := range v.Chain.OtherForkSides {
		c.Stdout.Printf("fork: %s signed member list %d, which this workstation has not accepted (%s)\n", v.SignerName(side.Signer), side.HeadListNumber, side.HeadListPin)
	}

	switch {
	case v.CheckoutBehind:
		for line := range strings.SplitSeq(fault.Of(localstate.ForkedOrBehindError(v)).Hint, "\n") {
			c.Stdout.Printf("%s\n", line)
		}
	case len(v.MutualRemovals()) > 0:
		c.Stdout.Printf("Two administrators removed each other; %s.\n", team.MutualRemovalAdvice)
		c.Stdout.Printf("An administrator of both sides can then merge them with: fleet team merge\n")
	case len(v.Chain.OtherForkSides) > 0 && !v.Chain.ListWithheld &&
		!slices.ContainsFunc(v.Chain.OtherForkSides, func(s teamdir.ForkBranch) bool { return !v.MemberList.IsFormerKey(s.Signer) }):
		c.Stdout.Printf("Lists signed by a removed key do not count, so delete its files from members/. If a machine or a colleague follows that side, run: fleet team merge\n")
	case len(v.Chain.OtherForkSides) > 0:
		c.Stdout.Printf("An administrator of both sides can merge them with: fleet team merge\n")
	case len(v.Problems) > 0:
		c.Stdout.Printf("Pull, and remove any files that are still invalid. To restore the ones that this workstation accepted, run: fleet team save --all\n")
	}

	if v.Chain.ListWithheld {
		c.Stdout.Printf("Until then, this workstation does not distribute a member list, and only machines that have its list run its orders.\n")
	}

	if advice := c.Factory.Dirs.MissingTeamKeyHint(v); advice != "" {
		if !isLimited { // a limited key needs no key of the team
			c.Stdout.Printf("%s\n", advice)
		}
		return
	}

	var waiting []string
	for _, person := range v.People {
		if slices.ContainsFunc(person.ReaderAgeKeys, func(computer string) bool { return slices.Contains(v.Chain.UnsealedWorkstations, computer) }) {
			waiting = append(waiting, person.Name)
		}
	}

	if len(waiting) > 0 {
		c.Stdout.Printf("workstations of %s do not have the team's key; run: fleet team save\n", phrase.JoinNamesTruncated(waiting))
	}
}

// printPlaneMismatches reports the machines and labels that differ between the plane and the team's entries.
func printPlaneMismatches(c *command.Call, found team.StaleAccess) {
	if len(found.LabelDisputes)+len(found.IDsNotAtPlane) > 0 {
		c.Stdout.Printf("The plane and the team's entries differ; %s.\n", phrase.GitPullHint)
	}
	for _, d := range found.LabelDisputes {
		c.Stdout.Printf("  %s: if the plane is right: %s\n", d.MachineName, d.AcceptPlaneCommand())
		c.Stdout.Printf("  %s: if the entry is right: %s\n", d.MachineName, d.AcceptEntryCommand())
	}
	for _, id := range found.IDsNotAtPlane {
		c.Stdout.Printf("  a machine is missing at the plane; after a restore: fleet admit %s --again; if it was deleted: fleet delete %[1]s\n", id)
	}
}
