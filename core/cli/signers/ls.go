package signers

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"fleet.example/fleet/core/cli/support/agentmaint"
	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/cli/support/termtable"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/lookup"
)

// signersDoc is what fleet signers ls prints for one machine. It extends wire.Signers.
type signersDoc struct {
	Schema  string         `json:"schema"`
	Signers []listedSigner `json:"signers"` // the keys whose orders the machine accepts
	// ReportedByPlane is true if the list comes from the machine's last report to the plane, rather than from the machine. It
	// then has no public keys or comments, and shows limits only for the team's keys.
	ReportedByPlane bool     `json:"reported"`
	ReportAgeS      *float64 `json:"age_s"`      // 0 over SSH; null if the machine has never checked in
	Incomplete      bool     `json:"incomplete"` // the machine may accept other keys too
}

type listedSigner struct {
	wire.Signer
	Kind   wire.SignerKind `json:"kind"`             // the key's rights
	Person string          `json:"person,omitempty"` // the user who owns the key; absent if unknown
}

type listOptions struct {
	planeReportOnly bool
}

var signersListSpec = fanout.CommandSpec{DryRunVerb: "list its signers", ReadOnly: true}

func listCommand(b installenv.Build) *command.Command {
	opts := new(listOptions)
	return &command.Command{
		Name:      "ls",
		ArgsUsage: "MACHINE…|SELECTOR",
		Summary:   "list the signers of machines",
		Help: `fleet queries each machine over SSH. If it cannot reach a machine, it shows what the machine
last reported to the plane, and how long ago. A report says that a key is limited but not what
it may run, so fleet adds that from the team's member list. User names come from your team and
the plane.`,
		MaxArgs: -1,
		Flags: signersFlags(command.NoHeaderFlag(),
			command.Bool(&opts.planeReportOnly, "reported", "show only what the machines reported to the plane, without trying SSH")),
		Run: factory.AdaptRun(installenv.WithEnv(b, opts.run)),
	}
}

// signersLister lists the signers of the machines of one command. It asks the plane at most once for each thing.
type signersLister struct {
	installer          *install.Env // nil with --reported
	fetchReports       func() (map[string]wire.MachineSigners, error)
	namesByFingerprint func() map[string]string
	teamKeys           []teamlist.Key
}

func (opts *listOptions) run(ctx context.Context, e *installenv.Env, c *factory.Call) error {
	sel, err := signersListSpec.ParseSelection(c.Call)
	if err != nil {
		return err
	}

	p, err := c.Factory.Plane()
	if err != nil {
		return err
	}

	machines, err := sel.ResolveMachines(ctx, c, fanout.ResolveMachine)
	if err != nil {
		return err
	}

	lister := signersLister{
		fetchReports: sync.OnceValues(func() (map[string]wire.MachineSigners, error) {
			return agentmaint.ReportedSigners(ctx, c, lookup.IDs(machines))
		}),
		namesByFingerprint: sync.OnceValue(func() map[string]string { return namesByFingerprint(ctx, c) }),
	}

	if v := p.Team(); v != nil {
		lister.teamKeys = v.MemberList.Keys()
	}

	if !opts.planeReportOnly {
		if lister.installer, err = e.Installer(p, nil); err != nil {
			return err
		}
	}

	return sel.RunEach(ctx, c, machines, lister.listOne, func(done []fanout.Success) error { return printSigners(c.Call, done, true) })
}

func (l signersLister) listOne(ctx context.Context, o *fanout.MachineCall) (fanout.Outcome, error) {
	doc, err := l.readFromMachineOrPlane(ctx, o)
	if err != nil {
		return fanout.Outcome{}, err
	}

	for i, s := range doc.Signers {
		doc.Signers[i].Person = l.namesByFingerprint()[s.Fingerprint]
		if listed, _ := teamlist.FindKey(l.teamKeys, s.Fingerprint); doc.ReportedByPlane && s.Kind == wire.SignerLimited {
			doc.Signers[i].Limits = listed.Limits
		}
	}

	what := fanout.Outcome{JSONDocument: doc}
	what.PrintText = func(c *command.Call) error {
		return printSigners(c, []fanout.Success{{Machine: o.Machine, Outcome: what}}, false)
	}
	return what, nil
}

// readFromMachineOrPlane asks the machine, or else the plane.
func (l signersLister) readFromMachineOrPlane(ctx context.Context, o *fanout.MachineCall) (signersDoc, error) {
	if l.installer == nil || o.Link == nil {
		return l.fromPlane(o.ID)
	}

	keys, err := l.installer.ListSigners(ctx, *o.Link)
	if err == nil {
		doc := signersDoc{Schema: wire.SchemaSigners, Signers: []listedSigner{}, ReportAgeS: new(float64)}
		for _, s := range keys {
			doc.Signers = append(doc.Signers, listedSigner{Signer: s, Kind: s.Kind()})
		}
		return doc, nil
	}

	if exit := fault.Of(err).ExitStatus; exit != fault.Unreachable && exit != fault.NeedPerson {
		return signersDoc{}, err
	}

	doc, planeErr := l.fromPlane(o.ID)
	if planeErr != nil {
		return signersDoc{}, err
	}

	o.Notef("SSH failed, so showing the machine's last report: %s", fault.Of(err).Msg)
	return doc, nil
}

func (l signersLister) fromPlane(id string) (signersDoc, error) {
	reports, err := l.fetchReports()
	if err != nil {
		return signersDoc{}, err
	}

	report, found := reports[id]
	if !found {
		return signersDoc{}, fault.New(fault.NotFound, wire.CodeNotFound, "the plane does not know the machine %s", id)
	}

	doc := signersDoc{Schema: wire.SchemaSigners, Signers: []listedSigner{}, ReportedByPlane: true,
		ReportAgeS: report.CheckInAgeS, Incomplete: report.Incomplete}
	for _, s := range report.Signers {
		narrowed := s.Kind == wire.SignerOrdersOnly || s.Kind == wire.SignerLimited
		doc.Signers = append(doc.Signers, listedSigner{Fingerprint: s.Fingerprint, OrdersOnly: narrowed, Kind: s.Kind})
	}

	return doc, nil
}

// signersOverSSH returns the signers of a linked machine.
// peopleTimeout limits how long fleet signers ls waits for the plane to return users' names.
const peopleTimeout = 5 * time.Second

// namesByFingerprint maps key fingerprints to user names, for display only. The names come from the team and from the plane.
// The plane contributes none if it is unreachable, or if the caller uses a token, which may not list users.
func namesByFingerprint(ctx context.Context, c *factory.Call) map[string]string {
	names := map[string]string{}
	if plane, err := c.Factory.Plane(); err == nil && plane.Team() != nil {
		defer maps.Copy(names, plane.Team().NamesByFingerprint()) // the team's names are signed, so they win
	}

	_, client, err := c.Factory.ConnectPlaneWithoutPrompt()
	if err != nil {
		return names
	}

	ctx, cancel := context.WithTimeout(ctx, peopleTimeout)
	defer cancel()

	list, err := client.Persons(ctx)
	if err != nil {
		return names
	}

	for _, person := range list.Persons {
		for _, key := range person.Keys {
			names[key.Fingerprint] = person.Name
		}
	}

	return names
}

// printSigners prints a table with the signers of one or many machines. The document of each outcome
// must be a signersDoc.
func printSigners(c *command.Call, done []fanout.Success, many bool) error {
	g := &termtable.Grid{Header: []string{"PERSON", "MAY SIGN", "AS OF", "FINGERPRINT", "COMMENT"}, TruncatableColumns: []int{4}}
	if many {
		g.Header = append([]string{"NAME"}, g.Header...)
		g.TruncatableColumns = []int{0, 5}
	}

	for _, d := range done {
		doc, _ := d.JSONDocument.(signersDoc)
		switch {
		case doc.ReportAgeS == nil:
			c.Notef("%s has never reported its signers", d.DisplayName())
		case doc.Incomplete:
			c.Notef("%s may accept more keys than it has reported (as of %s)", d.DisplayName(), doc.describeAge())
		case len(doc.Signers) == 0:
			c.Notef("%s has no signers (as of %s)", d.DisplayName(), doc.describeAge())
		}

		hasUnknownLimits := !many && slices.ContainsFunc(doc.Signers, listedSigner.hasUnknownLimits)
		if hasUnknownLimits && factory.CallOf(c).Factory.MayRunAnyCommand() {
			c.Notef("to see the limits of all keys: %s", command.Quote("fleet", "run", d.DisplayName(), "--", "sh", "-c", `"$FLEET_AGENTD" signers ls`))
		}

		for _, s := range doc.Signers {
			row := termtable.PlainCells(cmp.Or(s.Person, "-"), s.describeRights(), doc.describeAge(), s.Fingerprint, strings.TrimSpace(s.Comment))
			if many {
				row = append(termtable.PlainCells(d.DisplayName()), row...)
			}
			g.Add(row...)
		}
	}

	if len(g.Rows) == 0 {
		return nil
	}

	return g.Write(termtable.ScreenOf(c))
}

func (d signersDoc) describeAge() string {
	if !d.ReportedByPlane {
		return "now"
	}
	return phrase.AgeFromSeconds(d.ReportAgeS) + " ago"
}

func (s listedSigner) describeRights() string {
	switch {
	case s.hasUnknownLimits():
		return "limited orders"
	case s.Kind != s.Signer.Kind(): // an older agent does not report the kinds
		return "orders, maybe plane"
	case s.Expired(time.Now()):
		return "expired: " + signerfile.DescribeRightsAndScope(s.Signer)
	}
	return signerfile.DescribeRightsAndScope(s.Signer)
}

func (s listedSigner) hasUnknownLimits() bool { return s.Kind == wire.SignerLimited && s.Limits == nil }
