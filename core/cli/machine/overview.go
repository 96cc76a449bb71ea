package machine

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/client/compat"
	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/workstation/ask"
	"fleet.example/fleet/core/workstation/joinfiles"
	"fleet.example/fleet/core/workstation/operator"
	"fleet.example/fleet/core/workstation/release"
	"fleet.example/fleet/core/workstation/release/releasing"
	"fleet.example/fleet/core/workstation/team"
	"fleet.example/fleet/core/workstation/team/teamcall"
	"fleet.example/fleet/core/workstation/view"
)

type overviewOptions struct {
	greet bool // fleet was started without arguments
}

func overviewCommand() *command.Command {
	var opts overviewOptions
	return &command.Command{
		Name:    "overview",
		Summary: "show what needs attention now",
		Help: `fleet counts the machines that are silent, not back from a shutdown, blocked, suspected to be
clones or have never checked, and those with a failed version, a failing health check, a proxy
that refuses the depot, or stuck orders. It also counts paused batches, the orders that failed
within a day, and the machines that a rotation waits for. A machine within its label
fleet.silence does not count, nor does an order that a person has stopped.

A silent machine is absent although its agent did not say that it stops. Orders are stuck if the
machine is present, and one has waited 15 minutes for a blocker or for another order, or has
processes that the agent cannot end. In a team, fleet also names the machines that may still
accept a key that the team has removed, those that are behind a release with no order on its way,
and the copies of an image that wait for approval. It names the images and admissions that a
rotation has made outdated. A built-in depot needs attention when it is 75% full.

fleet without arguments prints the same. It waits only three seconds for the plane, and its
exit code is 0 even without a login or a plane.`,
		Flags: command.JSONFlags(false).With(command.Bool(&opts.greet, "greet", "").Hidden()),
		Run:   func(ctx context.Context, c *command.Call) error { return runOverview(ctx, c, opts) },
	}
}

// OrGreeting turns a bare "fleet" into "fleet overview --greet". It returns other command lines unchanged.
func OrGreeting(args []string) []string {
	if len(args) == 1 {
		return []string{args[0], "overview", "--greet"}
	}
	return args
}

func runOverview(ctx context.Context, c *command.Call, opts overviewOptions) error {
	if opts.greet {
		return greet(ctx, c)
	}
	return printOverview(ctx, c)
}

// greetWithin is how long a bare "fleet" command waits for the plane.
const greetWithin = 3 * time.Second

// greet prints the overview. If that fails, it explains why and suggests what to do next.
func greet(ctx context.Context, c *command.Call) error {
	within, cancel := context.WithTimeout(ctx, greetWithin)
	defer cancel()
	err := printOverview(within, c)
	switch {
	case err == nil:
	case ctx.Err() != nil:
		return ctx.Err()
	case errors.Is(err, operator.ErrNoPlane):
		c.Stdout.Printf(`fleet manages machines that accept no inbound connections. You are not logged in.

  set up a server:  sudo planed setup --url https://HOST
  log in to it:     fleet login --invite-file fleet.invite
  or join a team:   fleet login --invite-file FILE

`)
	default:
		f := fault.Of(err)
		if within.Err() != nil {
			f = fault.New(fault.Unreachable, f.Code, "the plane has not answered within %s", greetWithin).WithHint("to wait longer, run: fleet overview")
		}
		command.PrintError(c.Stdout.Raw(), "fleet", f)
		c.Stdout.Printf("You can still use linked machines without the plane. To list them: fleet host ls\n")
	}
	_, err = c.Stdout.Printf("fleet help lists the commands.\n")
	return err
}

func printOverview(ctx context.Context, c *command.Call) error {
	plane, client, err := ask.ConnectPlane(c)
	if err != nil {
		return err
	}
	defer client.Close()

	doc, err := client.Overview(ctx)
	if f := fault.Of(err); f != nil && f.Code == wire.CodeNotFound {
		c.Notef("this plane is too old for a full overview, so orders and rotations are not counted")
		doc, err = overviewOfList(ctx, client)
	}
	if err != nil {
		return err
	}
	remains, err := team.ReportedRemains(ctx, teamcall.Session(c, plane, ""), client)
	if err != nil {
		return err
	}
	within, cancel := context.WithTimeout(ctx, usageWithin)
	defer cancel()
	usage := operator.DepotUsage(within, c)
	within, cancel = context.WithTimeout(ctx, releasesWithin)
	defer cancel()
	releases := releasing.ConcernsOf(within, c, plane)
	within, cancel = context.WithTimeout(ctx, copiesWithin)
	defer cancel()
	copies := team.CountWaiting(within, teamcall.Session(c, plane, ""), client)
	var outdated joinfiles.Names
	if doc.Machines.Never > 0 || team.HasImages(plane) {
		files, _ := joinfiles.Find(within, teamcall.Session(c, plane, ""), client) // the rest of the overview is still of use
		outdated = files.Outdated()
	}
	ending := team.EndingSoon(plane.Team(), time.Now())
	if c.WantsJSON() {
		return c.Print(overviewDoc{doc, remains, usage, releases, copies, outdated, ending})
	}
	n := doc.Machines
	head := fmt.Sprintf("%s: %s, %d accepting work, %d stopped", client.URL(), view.Count(n.All, "machine", "machines"), n.Accepting, n.Stopped)
	local := append(teamConcerns(plane, remains), releaseConcerns(releases)...)
	local = append(local, keyConcerns(c, plane)...)
	local = append(local, outdatedConcerns(outdated)...)
	local = append(local, endingConcerns(ending)...)
	if copies > 0 {
		local = append(local, []string{"  " + view.Count(copies, "machine waits", "machines wait") + " for approval", "fleet approve --waiting"})
	}
	if usage != nil && usage.Percent() >= fullDepot {
		local = append(local, []string{fmt.Sprintf("  the depot is %d%% full", usage.Percent()), "fleet depot show"})
	} else if usage != nil {
		head += fmt.Sprintf("; depot %d%% full", usage.Percent())
	}
	c.Stdout.Printf("%s\n", head)
	return c.Stdout.Columns(concerns(doc, local))
}

const (
	usageWithin    = 2 * time.Second  // how long the overview waits for the depot
	releasesWithin = 10 * time.Second // how long it waits for the releases
	copiesWithin   = 2 * time.Second  // how long it waits for images, their copies and admissions
	fullDepot      = 75               // the percentage from which the depot needs attention
)

// overviewDoc adds to the plane's overview what only the person's computer knows.
type overviewDoc struct {
	wire.Overview
	team.Remains
	Depot    *depot.Usage      `json:"depot,omitempty"`
	Releases *release.Concerns `json:"releases,omitempty"`
	// WaitingCopies counts the copies of images that wait for approval.
	WaitingCopies int `json:"waiting_copies,omitempty"`
	// Outdated has the images and admissions with a former gate token, URL or root.
	Outdated joinfiles.Names `json:"outdated,omitzero"`
	// EndingKeys has the team's keys whose time runs out within two weeks.
	EndingKeys []team.KeyEnd `json:"ending_keys,omitempty"`
}

// endingConcerns returns at most one table row.
func endingConcerns(ending []team.KeyEnd) [][]string {
	if len(ending) == 0 {
		return nil
	}
	problem := fmt.Sprintf("  %s's key expires on %s", ending[0].Name, ending[0].Until.Local().Format(time.DateOnly))
	if len(ending) > 1 {
		problem += fmt.Sprintf(", and %d more", len(ending)-1)
	}
	return [][]string{{problem, "fleet team status"}}
}

// outdatedConcerns returns at most two table rows.
func outdatedConcerns(outdated joinfiles.Names) (rows [][]string) {
	add := func(names []string, noun string, next ...string) {
		problem := view.Count(len(names), "outdated "+noun, "outdated "+noun+"s") + ": " + strings.Join(names, ", ")
		rows = append(rows, []string{"  " + view.Fit(view.Clean(problem), 46), view.Clean(command.Quote(next...))})
	}
	if names := outdated.Images; len(names) > 0 {
		add(names, "image", "fleet", "image", "build", names[0])
	}
	if names := outdated.Admissions; len(names) > 0 {
		add(names, "admission", "fleet", "delete", names[0])
	}
	return rows
}

// releaseConcerns returns at most two table rows.
func releaseConcerns(found *release.Concerns) (rows [][]string) {
	if found == nil {
		return nil
	}
	add := func(problem, next string) {
		rows = append(rows, []string{"  " + view.Fit(view.Clean(problem), 46), next})
	}
	if found.Error != "" {
		add("cannot read the releases: "+found.Error, "fleet release ls")
	}
	if len(found.Stopped) > 0 {
		add("no machine catches up with "+strings.Join(found.Stopped, ", "), "fleet release ls")
	}
	behind := slices.Concat(slices.Collect(maps.Values(found.Behind))...)
	slices.SortFunc(behind, nameset.Compare)
	if behind = slices.Compact(behind); len(behind) > 0 {
		add(fmt.Sprintf("%d behind, with no order: %s", len(behind), strings.Join(behind, ", ")), "fleet release sync")
	}
	return rows
}

// teamConcerns returns at most three table rows.
func teamConcerns(plane *operator.Plane, remains team.Remains) (rows [][]string) {
	v := plane.Team()
	if v == nil {
		return nil
	}
	former := remains.FormerKeys
	var machines []string
	for _, f := range former {
		machines = slices.Concat(machines, f.Still, f.Maybe, f.Logins)
	}
	slices.Sort(machines)
	if machines = slices.Compact(machines); len(machines) > 0 {
		problem := fmt.Sprintf("%d may accept a removed key: %s", len(machines), strings.Join(machines, ", "))
		rows = append(rows, []string{"  " + view.Fit(problem, 46), "fleet team status"})
	}
	if i := slices.IndexFunc(former, func(f team.FormerKey) bool { return f.Plane != "" }); i >= 0 && rows == nil {
		rows = append(rows, []string{"  " + view.Fit(view.Clean(former[i].Plane)+" can log in with a removed key", 46), "fleet team status"})
	}
	var unexplained []string
	for _, key := range remains.Unexplained {
		unexplained = append(unexplained, key.Machines...)
	}
	slices.Sort(unexplained)
	problems := []string{"with an unexplained signer", "with another list", "too old for the team's lists"}
	for i, machines := range [][]string{slices.Compact(unexplained), remains.OtherSide, remains.OlderAgents} {
		if len(machines) > 0 && rows == nil {
			problem := fmt.Sprintf("%d %s: %s", len(machines), problems[i], strings.Join(machines, ", "))
			rows = append(rows, []string{"  " + view.Fit(problem, 46), "fleet team status"})
		}
	}
	var disputed []string
	for _, d := range remains.LabelDisputes {
		disputed = append(disputed, d.Name)
	}
	if len(disputed) > 0 {
		problem := fmt.Sprintf("%d with disputed labels: %s", len(disputed), strings.Join(disputed, ", "))
		rows = append(rows, []string{"  " + view.Fit(problem, 46), "fleet team status"})
	}
	if unsaved, _ := plane.TeamChanges(); len(unsaved) > 0 || len(v.Problems) > 0 {
		rows = append(rows, []string{"  the team's directory is not up to date", "fleet team status"})
	}
	return rows
}

// keyConcerns returns a table row if a member's computer cannot read the team's releases, images and output yet.
func keyConcerns(c *command.Call, plane *operator.Plane) [][]string {
	v := plane.Team()
	if !v.Chained() || len(v.Chain.Unsealed) == 0 {
		return nil
	}
	if operator.DirsOf(c.Getenv).TeamKeyAdvice(v) != "" {
		return [][]string{{"  this computer lacks the team's key", "fleet team status"}}
	}
	return [][]string{{"  " + view.Count(len(v.Chain.Unsealed), "computer lacks", "computers lack") + " the team's key", "fleet team save"}}
}

// overviewOfList computes the overview from the machine list, for older planes that have no overview endpoint.
func overviewOfList(ctx context.Context, p *planeclient.Client) (wire.Overview, error) {
	doc := wire.Overview{Schema: wire.SchemaOverview}
	head, err := p.EachMachine(ctx, wire.MachineFilter{}, func(m wire.Machine, _ int) error {
		compat.CountInOverview(&doc, m)
		return nil
	})
	doc.GateRefused = head.GateRefused
	return doc, err
}

// concernsOf returns the machines that need attention. For an older plane, it derives them from the counts.
func concernsOf(doc wire.Overview) []wire.Concern {
	if doc.Concerns != nil {
		return doc.Concerns
	}
	return slices.DeleteFunc([]wire.Concern{
		{Kind: wire.ConcernSilent, Count: doc.Machines.Silent, First: doc.Silent},
		{Kind: wire.ConcernBlocked, Count: doc.Machines.Blocked, First: doc.Blocked},
		{Kind: wire.ConcernClone, Count: doc.Machines.Clones, First: doc.Clones},
		{Kind: wire.ConcernNever, Count: doc.Machines.Never, First: doc.Never},
		{Kind: wire.ConcernStuck, Count: doc.StuckOrders, First: doc.Stuck},
	}, func(c wire.Concern) bool { return c.Count == 0 })
}

// concernRow returns the table row for one kind of concern.
func concernRow(c wire.Concern) []string {
	var names []string
	for _, m := range c.First[:min(len(c.First), wire.OverviewNames)] {
		names = append(names, view.MachineName(m.Name, m.ID))
	}
	state, next := view.Clean(c.Kind), "fleet ls" // a newer plane can know more kinds
	switch c.Kind {
	case wire.ConcernSilent:
		next = "fleet ls --lifecycle unknown"
	case wire.ConcernDown:
		state, next = "not back from a shutdown", "fleet ls --lifecycle stopped"
	case wire.ConcernBlocked:
		next = "fleet ls --readiness blocked"
	case wire.ConcernClone:
		state = "possibly cloned"
		if len(c.First) > 0 {
			next = command.Quote("fleet", "show", c.First[0].ID)
		}
	case wire.ConcernVersion:
		state, next = "with a failed version", "fleet ls --blocker "+wire.CodeVersionFailed
	case wire.ConcernHealth:
		state, next = "failing a health check", "fleet ls --blocker "+wire.CodeHealthFailing
	case wire.ConcernDepot:
		state, next = "whose proxy refuses the depot", "fleet ls --blocker "+wire.CodeDepotBlocked
		if c.Count == 1 && len(names) == 1 {
			next = command.Quote("fleet", "show", names[0])
		}
	case wire.ConcernNever:
		state, next = "never checked", "fleet ls --presence never"
	case wire.ConcernStuck:
		state, next = "with stuck orders", "fleet order ls --state waiting"
		if c.Count == 1 && len(names) == 1 {
			next = command.Quote("fleet", "order", "ls", "--machine", names[0])
		}
	}
	if c.Count > len(names) {
		names = append(names, "…")
	}
	return []string{"  " + view.Fit(fmt.Sprintf("%d %s: %s", c.Count, state, strings.Join(names, ", ")), 46), next}
}

// pausedRow returns the table row for the paused batches, of which it names the latest.
func pausedRow(paused []wire.Batch) []string {
	b := paused[0]
	problem := fmt.Sprintf("%s paused: %s", view.Count(len(paused), "batch is", "batches are"), view.Clean(b.ID))
	return []string{"  " + view.Fit(problem, 46), command.Quote("fleet", "order", "show", view.Clean(b.Submitter+":"+b.ID))}
}

// expiryRow returns the table row for what expires soon. It names a certificate before a token, because every machine
// depends on it.
func expiryRow(soon []wire.Expiry) []string {
	i := slices.IndexFunc(soon, func(e wire.Expiry) bool { return e.Kind != wire.ExpiryToken })
	first := soon[max(i, 0)]
	problem := "  " + view.Fit(view.Clean(first.Summary()), 52)
	if len(soon) > 1 {
		problem += fmt.Sprintf(" (+%d)", len(soon)-1)
	}
	if first.Kind == wire.ExpiryToken {
		return []string{problem, "fleet token ls"}
	}
	return []string{problem, "planed status --data DIR"}
}

// maxConcerns keeps the overview within ten lines.
const maxConcerns = 8

// concerns returns at most maxConcerns table rows. Each names a problem and a command for investigating it. The
// rows about the team and the depot come on top.
func concerns(doc wire.Overview, ofTeam [][]string) (rows [][]string) {
	add := func(applies bool, problem, next string) {
		if applies {
			rows = append(rows, []string{"  " + problem, next})
		}
	}
	add(doc.CannotWrite, "the plane cannot write to its disk", "planed status --data DIR")
	if len(doc.Expiring) > 0 {
		rows = append(rows, expiryRow(doc.Expiring))
	}
	if len(doc.PausedBatches) > 0 {
		rows = append(rows, pausedRow(doc.PausedBatches))
	}
	for _, c := range concernsOf(doc) {
		rows = append(rows, concernRow(c))
	}
	add(doc.FailedOrders > 0, view.Count(doc.FailedOrders, "order", "orders")+" failed in the last 24 hours", "fleet order ls --failed")
	for _, kind := range []string{wire.MaterialGate, wire.MaterialURL, wire.MaterialTrust} {
		if n := doc.Stragglers[kind]; n > 0 {
			add(true, "a rotation waits for "+view.Count(n, "machine", "machines"), "fleet rotate "+view.RotateVerb(kind)+" --status")
			break
		}
	}
	if g := doc.GateRefused; g != nil {
		add(true, view.Count(int(g.Requests), "request", "requests")+" had a wrong gate token", "fleet rotate gate --status")
	}
	if excess := len(rows) - maxConcerns; excess > 0 {
		rows = append(rows[:maxConcerns-1], []string{fmt.Sprintf("  and %d more", excess+1), "fleet overview --json"})
	}
	rows = append(ofTeam, rows...)
	if doc.Machines.All == 0 && len(ofTeam) == 0 {
		add(true, "add the first machine", "fleet install HOST")
		add(true, "or many, from a disk image", "fleet image build NAME")
	}
	// The machines that are still counted as silent are allowed to be.
	if n := doc.Machines.All - doc.Machines.Accepting - doc.Machines.Stopped - doc.Machines.Silent; len(rows) == 0 && n > 0 {
		return [][]string{{fmt.Sprintf("Nothing needs attention. Still starting: %d.", n)}}
	}
	if len(rows) == 0 {
		return [][]string{{"Nothing needs attention."}}
	}
	return rows
}
