package team

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"fleet.example/fleet/core/cli/support/teamautosave"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/team"
	"fleet.example/fleet/core/workstation/teamdir"
)

func statusCommand() *command.Command {
	return &command.Command{
		Name:    "status",
		Summary: "show the team, and what is left to do",
		Help: `A table shows who can do what, on which machines, and until when. It includes signers, users and
tokens that are not in the member list. Only the plane's owners see all tokens.

fleet then shows ignored files and unsaved changes. It lists the machines that still accept a
removed key, and those that might because they have not reported since the removal. It also
checks the plane and the built-in depot. The exit code is 8 if any of them may still accept a
removed key, or if a change from this workstation has not reached the depot.`,
		Flags: command.ListFlags(),
		Run:   factory.AdaptRun(runStatus),
	}
}

const schemaTeam = "fleet.team/v1"

// teamDoc is the JSON document with the schema fleet.team/v1.
type teamDoc struct {
	Schema     string `json:"schema"`
	Dir        string `json:"dir"`   // the path of the team's directory
	PlaneURL   string `json:"plane"` // the plane's URL
	ListNumber int64  `json:"list"`  // the version number of the member list
	// AdminFingerprint is the value of --team-admin for a new workstation.
	AdminFingerprint string `json:"admin"`
	// ListPin is the value for --team-pin, and ForkBranches lists the other branches if the member list has forked. A team without
	// a chain has neither.
	ListPin        teamlist.Digest      `json:"pin,omitempty"`
	ForkBranches   []teamdir.ForkBranch `json:"fork,omitempty"`
	People         []teamdir.Person     `json:"people"`            // the team's members
	Machines       int                  `json:"machines"`          // the number of machines in the team
	IgnoredFiles   []string             `json:"ignored,omitempty"` // a message for each file of the directory that fleet ignores
	UnsavedChanges int                  `json:"unsaved"`           // the number of changes that are waiting for fleet team save
	// DirectoryInDepot is true if the depot distributes the directory. UnstoredFiles then counts the files that this
	// workstation has not uploaded yet.
	DirectoryInDepot        bool     `json:"in_depot,omitempty"`
	UnstoredFiles           int      `json:"unstored,omitempty"`
	UnconfirmedLinkMachines []string `json:"unconfirmed,omitempty"` // the machines whose link waits for fleet team allow
	UnconfirmedOwnNames     []string `json:"own_names,omitempty"`   // the machines whose names no user has confirmed
	// Access is set only by fleet team status.
	Access []team.Access `json:"access,omitempty"`
	team.StaleAccess
}

func describeTeam(c *factory.Call, p *localstate.Plane) (teamDoc, error) {
	v := p.Team()
	doc := teamDoc{Schema: schemaTeam, Dir: v.Dir, PlaneURL: p.URL(), ListNumber: v.MemberList.SequenceNumber,
		AdminFingerprint: v.ListSigner, People: v.People, IgnoredFiles: v.Problems}
	if v.Mode().HasChain() {
		doc.ListPin = v.Chain.CurrentListPin
		doc.ForkBranches = v.Chain.OtherForkSides
		doc.DirectoryInDepot = v.Mode().InDepot()
		doc.UnstoredFiles = team.CountPendingUploads(c.Factory.Dirs, v)
	}

	machines, err := c.Factory.Dirs.AcceptedTeamMachines(v)
	if err != nil {
		return doc, err
	}

	for _, m := range machines {
		if m.Labels[naming.UnconfirmedLabel] == naming.UnconfirmedNameValue {
			doc.UnconfirmedOwnNames = append(doc.UnconfirmedOwnNames, m.DisplayName())
		}
	}

	doc.Machines = len(slices.DeleteFunc(machines, func(m teamdir.Machine) bool { return m.Deleted }))
	unsaved, err := p.TeamChangeQueue().All()
	if err != nil {
		return doc, err
	}

	doc.UnsavedChanges = len(unsaved)
	waiting, err := team.LinksAwaitingApproval(c.Factory.Dirs, p)
	for _, m := range waiting {
		doc.UnconfirmedLinkMachines = append(doc.UnconfirmedLinkMachines, m.DisplayName())
	}

	return doc, err
}

// uploadAndPrintSummary prints the result of a command that has changed the team. "next" says what the user does next, or is "".
func uploadAndPrintSummary(c *factory.Call, p *localstate.Plane, next string) error {
	if err := tryUploadChanges(c.Context(), c, p); err != nil {
		return err
	}

	doc, err := describeTeam(c, p)
	return c.PrintResult(doc, err, func() error {
		c.Stdout.Printf("%s\n", doc.summary())
		doc.printUnconfirmedLinks(c.Call)
		for line := range strings.Lines(next) {
			c.Notef("%s", strings.TrimSuffix(line, "\n"))
		}
		return nil
	})
}

func (doc teamDoc) summary() string {
	return fmt.Sprintf("%s: list %d, %s, %s", doc.Dir, doc.ListNumber,
		phrase.CountWithNoun(len(doc.People), "member", "members"), phrase.CountWithNoun(doc.Machines, "machine", "machines"))
}

func (doc teamDoc) printUnconfirmedLinks(c *command.Call) {
	if len(doc.UnconfirmedLinkMachines) > 0 {
		c.Notef("the links for %s run a program; to review and confirm it, run: fleet team allow", phrase.JoinNamesTruncated(doc.UnconfirmedLinkMachines))
	}
}

func runStatus(ctx context.Context, c *factory.Call) error {
	p, err := teamautosave.RequireTeamPlane(c)
	if err != nil {
		return err
	}

	doc, err := describeTeam(c, p)
	if err != nil {
		return err
	}

	if doc.Access, err = listAccess(ctx, c, p); err != nil {
		return err
	}

	var planeErr error
	doc.StaleAccess, planeErr = findStaleAccess(ctx, c, p)
	if err := c.PrintResult(doc, nil, func() error { return doc.print(c, p) }); err != nil {
		return err
	}

	switch {
	case planeErr != nil:
		return fmt.Errorf("cannot determine which machines accept a removed key: %w", planeErr)
	case doc.AccessMayRemain() || doc.UnstoredFiles > 0:
		return &command.SilentExit{Status: fault.NotYet}
	}

	return nil
}

func (doc teamDoc) print(c *factory.Call, p *localstate.Plane) error {
	v := p.Team()
	if doc.DirectoryInDepot {
		c.Stdout.Printf("%s\nThe directory is stored in the depot. The team's pin is %s\n\n", doc.summary(), doc.ListPin)
	} else {
		c.Stdout.Printf("%s\nTo join from a new workstation, run in a checkout: fleet team use . %s\n\n", doc.summary(), v.TrustAnchorFlag())
	}

	if err := doc.printAccess(c.Call); err != nil {
		return err
	}

	for _, problem := range doc.IgnoredFiles {
		c.Stdout.Printf("ignored: %s\n", problem)
		if hint := teamdir.ProblemHint(problem); hint != "" && len(doc.ForkBranches) == 0 { // printForkAndKeyAdvice explains a fork
			c.Stdout.Printf("  %s\n", hint)
		}
	}

	switch {
	case v.Mode().HasChain():
		printForkAndKeyAdvice(c, v, p.Login().HasLimitedKey())
	case v.CheckoutBehind && localstate.Exists(v.Dir):
		c.Stdout.Printf("Update your copy of the directory. If another administrator's member list won a merge, run fleet team forget, and join again.\n")
	case !v.CheckoutBehind && len(doc.IgnoredFiles) > 0:
		c.Stdout.Printf("Update your copy of the directory.\n")
	}

	if !v.Mode().HasChain() {
		c.Stdout.Printf("The team is read-only, and machines do not verify its member lists, until an administrator runs: fleet team upgrade\n")
	}
	if doc.UnstoredFiles > 0 {
		c.Stdout.Printf("%s to be uploaded to the depot; every command retries\n",
			phrase.CountWithNoun(doc.UnstoredFiles, "file is waiting", "files are waiting"))
	}
	if doc.UnsavedChanges > 0 {
		c.Stdout.Printf("%s not saved; run: fleet team save\n", phrase.CountWithNoun(doc.UnsavedChanges, "change is", "changes are"))
	}

	doc.printUnconfirmedLinks(c.Call)
	if len(doc.UnconfirmedOwnNames) > 0 {
		c.Stdout.Printf("%s\n", team.ConfirmNamesAdvice(doc.UnconfirmedOwnNames))
	}

	if advice := team.SecondAdminAdvice(v, p.Login().KeyFingerprint()); advice != "" {
		c.Stdout.Printf("%s\n", advice)
	}

	printPlaneMismatches(c.Call, doc.StaleAccess)
	printStaleAccess(c.Stdout, doc.StaleAccess)
	return nil
}
