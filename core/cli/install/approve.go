package install

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/cli/support/planeops"
	"fleet.example/fleet/core/cli/support/releasecmd"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/keyring"
	"fleet.example/fleet/core/protocol/join"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/lookup"
)

type approveOptions struct {
	approvalCode  string
	nameAndLabels nameAndLabelOptions
	yes           bool
	listWaiting   bool
	devicesFile   string
	replace       bool
	catchUp       releasecmd.CatchUp
}

func approveCommand(b installenv.Build) *command.Command {
	opts := new(approveOptions)
	return &command.Command{
		Name:      "approve",
		ArgsUsage: "[CODE]",
		Summary:   "admit the machine that shows CODE, or copies of a disk image",
		Help: `agentd enroll shows the code on the machine. Before admitting it, fleet shows what the machine
reports about itself. This report is not verified, so check that it matches the machine you
expect. The machine will belong to you. Without a terminal, --yes is required.

If --name is taken, ignoring case, the approval fails and the machine keeps waiting. Without
--name, the machine is named after its host, or stays unnamed if that name is taken.

If the machine shows a long code, enter all of it. fleet sends only the first eight characters
to the plane. It uses the rest to learn the machine's encryption key and to make your login key
a signer, so that fleet run works immediately.

Copies of a disk image (fleet image build) request approval with their serial numbers. --waiting
lists them with their codes. --from admits the waiting copies that are listed in a CSV file with
the columns serial, name and label.KEY. If two machines claim the same serial number, or a
machine in the team already has it, fleet holds the request and exits with code 9. If none of
the copies is waiting, it exits with code 8.

A serial number does not prove a machine's identity, so these machines get the label
unconfirmed=serial, and receive no per-machine files from --each unless you pass --with-each.

` + replaceHelp + `

` + releasecmd.CatchUpHelp,
		MaxArgs:    1,
		Positional: []*string{&opts.approvalCode},
		Flags: command.ListFlags().With(opts.nameAndLabels.flags()...).With(
			command.Bool(&opts.listWaiting, "waiting", "list the image copies that are waiting for approval"),
			command.String(&opts.devicesFile, "from", "", "admit the waiting copies whose serial numbers are in the CSV `FILE`"),
			command.Bool(&opts.replace, "replace", "replace the existing machine with the same name"),
			command.Bool(&opts.yes, "yes", "approve without a prompt"),
		).With(opts.catchUp.Flags()...),
		Run: factory.AdaptRun(installenv.WithEnv(b, opts.run)),
	}
}

func (opts *approveOptions) check() error {
	name := opts.nameAndLabels.name
	switch {
	case opts.approvalCode == "" && opts.devicesFile == "" && !opts.listWaiting:
		return fault.Usagef("CODE is missing").WithHint("for copies of a disk image, run: fleet approve --waiting")
	case opts.approvalCode != "" && opts.devicesFile != "", opts.listWaiting && opts.approvalCode+opts.devicesFile != "":
		return fault.Usagef("use only one of CODE, --from and --waiting")
	case opts.approvalCode == "" && name != "":
		return fault.Usagef("--name needs a CODE")
	case opts.replace && name == "":
		return fault.Usagef("--replace needs a CODE and --name")
	case name != "" && wire.CheckName(name) != nil:
		return fault.Usagef("--name: %s", wire.ErrName)
	}

	return nil
}

func (opts *approveOptions) run(ctx context.Context, e *installenv.Env, c *factory.Call) error {
	if err := opts.check(); err != nil {
		return err
	}

	labels, err := opts.nameAndLabels.parseLabels(c.Call)
	if err != nil {
		return err
	}
	if opts.approvalCode == "" || normalizeImageRequestCode(opts.approvalCode) != "" {
		return opts.approveImageCopies(ctx, e, c.Call, labels)
	}

	code, err := parseCode(opts.approvalCode)
	if err != nil {
		return err
	}

	p, client, err := e.Call.Factory.ConnectPlane()
	if err != nil {
		return err
	}

	return opts.approveCode(ctx, keyring.TouchAdmitter{Client: client, Call: c.Call, Plane: p}, code, labels)
}

// approveCode approves a machine on which a user has run agentd enroll.
func (opts *approveOptions) approveCode(ctx context.Context, plane keyring.TouchAdmitter, code join.Code, labels map[string]string) error {
	c, p := plane.Call, plane.Plane
	waits, err := plane.EnrollmentByCode(ctx, code.LookupPart)
	if err != nil {
		return withInterruptedApprovalHint(p, code, err)
	}

	shared, err := openKeyExchange(p, code, waits)
	if err != nil {
		return err
	}

	n := newMachine{name: opts.nameAndLabels.name, labels: labels}
	if opts.replace {
		if n, err = planNewMachine(ctx, plane, n.name, labels, true); err != nil {
			return err
		}
		n.printReplacedPlugins(c.Notef)
	}

	if !c.WantsJSON() {
		printEnrollmentReport(c, waits)
	}

	if !opts.yes {
		if err := confirmAdmission(ctx, c, code.LookupPart, waits.Report); err != nil {
			return err
		}
	}

	if err := shared.savePendingApproval(p, code, cmp.Or(n.name, waits.Report.Host)); err != nil {
		return err
	}

	var did wire.Enrolled
	_, err = n.admitAndReplace(ctx, plane, func() (string, error) {
		did, err = sendApproval(ctx, plane,
			wire.CodeRequest{Code: code.LookupPart, MachineName: n.name, Labels: n.labels, SealedSignerKey: shared.sealedLoginKey})
		return did.Machine, err
	})
	if did.Machine == "" && fault.CodeOf(err) == wire.CodeNameTaken { // a later hint would give the key to the name's holder
		p.Admissions().RemovePendingApproval(code.LookupPart)
	}
	if err == nil {
		err = p.TeamChangeQueue().QueueInitialLabels(did.Machine, n.labels)
		if err == nil && n.name != "" && checkNewMachineID(p, did.Machine) == nil {
			err = p.TeamChangeQueue().QueueName(did.Machine, n.name)
		}

		shared.storeAudienceKey(c, p, did.Machine, n.name)
		if removeErr := p.Admissions().RemovePendingApproval(code.LookupPart); err == nil {
			err = removeErr
		}

		// If no name was given, the machine will suggest its host name in its first check-in.
		m := wire.Machine{ID: did.Machine, Name: cmp.Or(did.Name, waits.Report.Host), Owner: did.Owner}
		for _, other := range planeops.Namesakes(ctx, plane.Client, planeops.LinksOrNil(p), m.ID, m.Name) {
			c.Notef("%s; to give the new machine a name of its own, run: %s", other, command.Quote("fleet", "rename", m.ID, "NAME"))
		}
		opts.catchUp.AwaitFirstCheckIn = func(ctx context.Context) { awaitFirstCheckIn(ctx, plane, m) }
		queueMemberListAndReleases(ctx, plane, &opts.catchUp, []lookup.Machine{{ID: m.ID, Name: did.Name}})
	}

	return c.PrintResult(phrase.WithMachineRef(did.Machine, did.Name, did), err, func() error {
		_, err := c.Stdout.Printf("%s  %s  admitted, belongs to %s\n", did.Machine, did.Name, did.Owner)
		return err
	})
}

// sendApproval asks for the touch of a security key if the plane requires it.
func sendApproval(ctx context.Context, plane keyring.TouchAdmitter, req wire.CodeRequest) (wire.Enrolled, error) {
	did, err := plane.ApproveEnrollment(ctx, req)
	if !keyring.IsTouchRequired(err) {
		return did, err
	}
	if req.TouchProof, err = keyring.SignAdmitWithTouch(ctx, plane.Call, plane.Plane, plane.Client, wire.ApproveTouchSubject(req.Code)); err != nil {
		return did, err
	}
	return plane.ApproveEnrollment(ctx, req)
}

// confirmAdmission returns an error unless the user agrees at the prompt.
func confirmAdmission(ctx context.Context, c *command.Call, code string, report wire.EnrollReport) error {
	if !c.Interactive() || c.WantsJSON() {
		return fault.Usagef("cannot prompt for approval").WithHint("the machine reports: %s; use --yes to approve it", describeEnrollReport(report))
	}
	agreed, err := c.Confirm(ctx, "Admit it as your machine (yes/no)? ")
	if err != nil || agreed {
		return err
	}
	return fault.New(fault.Refused, "not_approved", "not approved; the machine is still waiting").
		WithHint("to refuse it, run: fleet deny %s", wire.FormatEnrollCode(code))
}

// parseCode returns the CODE argument in normalized form. A malformed code is rejected locally, so that the
// plane does not count it as a wrong guess.
func parseCode(typed string) (join.Code, error) {
	code, ok := join.ParseCode(typed)
	if !ok {
		return code, fault.Usagef("invalid CODE: a short code has %d letters and digits, such as ABCD-EFGH, and a long code has %d",
			wire.CodeLength, join.LongCodeLength)
	}
	return code, nil
}

// describeEnrollReport formats a machine's description of itself as one line.
func describeEnrollReport(r wire.EnrollReport) string {
	return fmt.Sprintf("%s on %s, %s/%s", r.Account, r.Host, r.OS, r.Arch)
}

// printEnrollmentReport prints what a machine reports about itself, and warns that the report is unverified.
func printEnrollmentReport(c *command.Call, w wire.Enrollment) {
	r := w.Report
	c.Notef("The machine with code %s is waiting for approval. It reports the following about itself, none of which is verified:", w.Code)
	for _, l := range [][2]string{{"host", r.Host}, {"account", r.Account}, {"platform", r.OS + "/" + r.Arch}, {"agent", r.Version}, {"scope", r.Scope}} {
		c.Notef("  %-9s %s", l[0], l[1])
	}
	c.Notef("  requested %s, valid until %s", w.RequestedAt.Local().Format(time.DateTime), w.ExpiresAt.DisplayLocal())
}

// firstCheckInTimeout is how long fleet waits for an approved machine's first check-in. It allows for the installation on a
// slow machine.
const firstCheckInTimeout = 2 * time.Minute

func awaitFirstCheckIn(ctx context.Context, plane keyring.TouchAdmitter, m wire.Machine) {
	plane.Call.Notef("waiting for %s to check in before sending its releases", m.Name)
	ctx, cancel := context.WithTimeout(ctx, firstCheckInTimeout)
	defer cancel()
	for ; ctx.Err() == nil; sleep(ctx, time.Second) {
		if now, err := plane.Machine(ctx, m.ID); err == nil && now.Presence != wire.Never {
			return
		}
	}
	plane.Call.Notef("%s has not checked in yet; once it does, run: fleet release sync", m.Name)
}
