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
	Schema string `json:"schema"`
	Dir    string `json:"dir"`
	Plane  string `json:"plane"`
	List   int64  `json:"list"`
	// Admin is the value of --team-admin for a new workstation.
	Admin string `json:"admin"`
	// Pin is the value for --team-pin, and Fork lists the other branches if the member list has forked. A team without
	// a chain has neither.
	Pin      teamlist.Digest  `json:"pin,omitempty"`
	Fork     []teamdir.Branch `json:"fork,omitempty"`
	People   []teamdir.Person `json:"people"`
	Machines int              `json:"machines"`
	Ignored  []string         `json:"ignored,omitempty"`
	Unsaved  int              `json:"unsaved"`
	// InDepot is true if the depot distributes the directory. Unstored then counts the files that this workstation has
	// not uploaded yet.
	InDepot     bool     `json:"in_depot,omitempty"`
	Unstored    int      `json:"unstored,omitempty"`
	Unconfirmed []string `json:"unconfirmed,omitempty"` // the machines whose link waits for fleet team allow
	OwnNames    []string `json:"own_names,omitempty"`   // the machines whose names no user has confirmed
	// Access is set only by fleet team status.
	Access []team.Access `json:"access,omitempty"`
	team.StaleAccess
}

func describeTeam(c *factory.Call, p *localstate.Plane) (teamDoc, error) {
	v := p.Team()
	doc := teamDoc{Schema: schemaTeam, Dir: v.Dir, Plane: p.URL(), List: v.List.Number, Admin: v.ListSigner, People: v.People, Ignored: v.Problems}
	if v.Mode().HasChain() {
		doc.Pin = v.Chain.Pin
		doc.Fork = v.Chain.Sides
		doc.InDepot = v.Mode().InDepot()
		doc.Unstored = team.CountPendingUploads(c.Factory.Dirs, v)
	}

	machines, err := c.Factory.Dirs.TeamMachines(v)
	if err != nil {
		return doc, err
	}

	for _, m := range machines {
		if m.Labels[naming.UnconfirmedLabel] == naming.UnconfirmedNameValue {
			doc.OwnNames = append(doc.OwnNames, m.DisplayName())
		}
	}

	doc.Machines = len(slices.DeleteFunc(machines, func(m teamdir.Machine) bool { return m.Deleted }))
	unsaved, err := p.Changes().All()
	if err != nil {
		return doc, err
	}

	doc.Unsaved = len(unsaved)
	waiting, err := team.UnconfirmedLinks(c.Factory.Dirs, p)
	for _, m := range waiting {
		doc.Unconfirmed = append(doc.Unconfirmed, m.DisplayName())
	}

	return doc, err
}

// printTeam prints the result of a command that has changed the team. "next" says what the user does next, or is "".
func printTeam(c *factory.Call, p *localstate.Plane, next string) error {
	if err := tryUploadChanges(c.Context(), c, p); err != nil {
		return err
	}

	doc, err := describeTeam(c, p)
	return c.PrintResult(doc, err, func() error {
		c.Stdout.Printf("%s\n", doc.summary())
		doc.noteUnconfirmed(c.Call)
		for line := range strings.Lines(next) {
			c.Notef("%s", strings.TrimSuffix(line, "\n"))
		}
		return nil
	})
}

func (doc teamDoc) summary() string {
	return fmt.Sprintf("%s: list %d, %s, %s", doc.Dir, doc.List,
		phrase.CountWithNoun(len(doc.People), "member", "members"), phrase.CountWithNoun(doc.Machines, "machine", "machines"))
}

func (doc teamDoc) noteUnconfirmed(c *command.Call) {
	if len(doc.Unconfirmed) > 0 {
		c.Notef("the links for %s run a program; to review and confirm it, run: fleet team allow", phrase.JoinNamesTruncated(doc.Unconfirmed))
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
	case doc.IsUnresolved() || doc.Unstored > 0:
		return &command.SilentExit{Status: fault.NotYet}
	}

	return nil
}

func (doc teamDoc) print(c *factory.Call, p *localstate.Plane) error {
	v := p.Team()
	if doc.InDepot {
		c.Stdout.Printf("%s\nThe directory is stored in the depot. The team's pin is %s\n\n", doc.summary(), doc.Pin)
	} else {
		c.Stdout.Printf("%s\nTo join from a new workstation, run in a checkout: fleet team use . %s\n\n", doc.summary(), v.ConfirmationFlag())
	}

	if err := doc.printAccess(c.Call); err != nil {
		return err
	}

	for _, problem := range doc.Ignored {
		c.Stdout.Printf("ignored: %s\n", problem)
		if hint := teamdir.ProblemHint(problem); hint != "" && len(doc.Fork) == 0 { // printChainStatus explains a fork
			c.Stdout.Printf("  %s\n", hint)
		}
	}

	switch {
	case v.Mode().HasChain():
		printChainStatus(c, v, p.Login().HasLimitedKey())
	case v.Behind && localstate.Exists(v.Dir):
		c.Stdout.Printf("Update your copy of the directory. If another administrator's member list won a merge, run fleet team forget, and join again.\n")
	case !v.Behind && len(doc.Ignored) > 0:
		c.Stdout.Printf("Update your copy of the directory. To write the entries that this workstation has accepted, run: fleet team save --all\n")
	}

	if !v.Mode().HasChain() {
		c.Stdout.Printf("Machines do not verify this team's member lists. An administrator can enable that with: fleet team upgrade\n")
	}
	if doc.Unstored > 0 {
		c.Stdout.Printf("%s to be uploaded to the depot; every command retries\n", phrase.CountWithNoun(doc.Unstored, "file is waiting", "files are waiting"))
	}
	if doc.Unsaved > 0 {
		c.Stdout.Printf("%s not saved; run: fleet team save\n", phrase.CountWithNoun(doc.Unsaved, "change is", "changes are"))
	}

	doc.noteUnconfirmed(c.Call)
	if len(doc.OwnNames) > 0 {
		c.Stdout.Printf("%s\n", team.ConfirmNamesAdvice(doc.OwnNames))
	}

	if advice := team.SoleAdminAdvice(v, p.Login().KeyFingerprint()); advice != "" {
		c.Stdout.Printf("%s\n", advice)
	}

	printDisputes(c.Call, doc.StaleAccess)
	printStaleAccess(c.Stdout, doc.StaleAccess)
	return nil
}
