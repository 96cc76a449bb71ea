package install

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"fleet.example/fleet/core/client/compat"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/protocol/join"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/ask"
	"fleet.example/fleet/core/workstation/env"
	"fleet.example/fleet/core/workstation/fanout"
	"fleet.example/fleet/core/workstation/keyring"
	"fleet.example/fleet/core/workstation/team"
)

type approveOptions struct {
	code     string
	identity identityOptions
	yes      bool
}

func approveCommand(b env.Build) *command.Command {
	opts := new(approveOptions)
	return &command.Command{
		Name:    "approve",
		Args:    "CODE",
		Summary: "admit the machine that shows CODE",
		Help: `agentd enroll shows the code on the machine. fleet first shows what the machine reports
about itself. Nothing proves that report, so compare it with the machine that you
expect. The machine will belong to you. Without a terminal, --yes is required.

If the machine shows a long code, enter all of it. fleet sends the plane only the first
eight characters. With the rest, it learns the machine's address for orders and makes
your login key a signer, so that fleet run works at once.`,
		Min:        1,
		Max:        1,
		Positional: []*string{&opts.code},
		Flags:      command.JSONFlags(false).With(opts.identity.flags()...).With(command.Bool(&opts.yes, "yes", "approve without a prompt")),
		Run:        env.With(b, opts.run),
	}
}

func (opts *approveOptions) run(ctx context.Context, e *env.Env, c *command.Call) error {
	code, err := parseCode(opts.code)
	if err != nil {
		return err
	}
	set, err := opts.identity.parseLabels()
	if err != nil {
		return err
	}
	if n := opts.identity.name; n != "" && wire.CheckName(n) != nil {
		return fault.Usagef("--name: %s", wire.ErrName)
	}
	p, client, err := e.Plane()
	if err != nil {
		return err
	}
	defer client.Close()
	waits, err := client.LookAtCode(ctx, code.Short)
	if err != nil {
		return err
	}
	shared, err := openExchange(p, code, waits)
	if err != nil {
		return err
	}
	if !c.WantsJSON() {
		showWaiting(c, waits)
	}
	if !opts.yes {
		if err := askToAdmit(ctx, c, code.Short, waits.Report); err != nil {
			return err
		}
	}
	req := wire.CodeRequest{Code: code.Short, Name: opts.identity.name, Labels: set, SealedSigner: shared.sealedSigner}
	did, err := client.Approve(ctx, req)
	if keyring.WantsTouch(err) {
		if req.Touch, err = keyring.Touch(ctx, c, p, client, wire.ApproveSubject(code.Short)); err != nil {
			return err
		}
		did, err = client.Approve(ctx, req)
	}
	if compat.RejectsField(err, "sealed_signer") {
		return longCodeUnsupported(code)
	}
	if err == nil {
		err = p.NoteFirstLabels(did.Machine, set)
		shared.keepAddress(c, p, did.Machine, req.Name)
		// If no name was given, the machine will suggest its host name in its first check.
		m := wire.Machine{ID: did.Machine, Name: cmp.Or(did.Name, waits.Report.Host), Owner: did.Owner}
		old := replacer{p, client, ask.KnownLinks(p), asker(c, opts.yes, func() {})}
		err = cmp.Or(old.settle(ctx, m, install.Options{Name: req.Name}, c.Notef), err)
		if team.SyncApproved(ctx, c, p, fanout.Machine{ID: m.ID, Name: did.Name}) != nil {
			c.Notef("the machine has only its bundle's list of the team; when fleet can reach it, run: fleet team sync %s", m.ID)
		}
	}
	return c.Show(did, err, func() error {
		_, err := c.Stdout.Printf("%s  %s  admitted, belongs to %s\n", did.Machine, did.Name, did.Owner)
		return err
	})
}

// askToAdmit returns an error unless the person agrees at the prompt.
func askToAdmit(ctx context.Context, c *command.Call, code string, report wire.EnrollReport) error {
	if !c.Interactive() || c.WantsJSON() {
		return fault.Usagef("cannot prompt for approval").WithHint("the machine reports: %s; use --yes to approve it", describeReport(report))
	}
	agreed, err := c.Confirm(ctx, "Admit it as your machine (yes/no)? ")
	if err != nil || agreed {
		return err
	}
	return fault.New(fault.Refused, "not_approved", "not approved; the machine is still waiting").WithHint("to refuse it, run: fleet deny %s", wire.ShowCode(code))
}

// parseCode returns the CODE argument in normalized form. A malformed code is rejected locally, so that the
// plane does not count it as a wrong guess.
func parseCode(typed string) (join.Code, error) {
	code, ok := join.ParseCode(typed)
	if !ok {
		return code, fault.Usagef("CODE is not a code: a short code has %d letters and digits, such as ABCD-EFGH, and a long code has %d", wire.CodeLength, join.LongCodeLength)
	}
	return code, nil
}

// describeReport formats a machine's description of itself as one line.
func describeReport(r wire.EnrollReport) string {
	return fmt.Sprintf("%s on %s, %s/%s", r.Account, r.Host, r.OS, r.Arch)
}

// showWaiting prints what a machine reports about itself, and warns that the report is unverified.
func showWaiting(c *command.Call, w wire.Enrollment) {
	r := w.Report
	c.Notef("The machine with the code %s waits for approval. It reports the following about itself, and none of it is verified:", w.Code)
	for _, l := range [][2]string{{"host", r.Host}, {"account", r.Account}, {"platform", r.OS + "/" + r.Arch}, {"agent", r.Version}, {"scope", r.Scope}} {
		c.Notef("  %-9s %s", l[0], l[1])
	}
	c.Notef("  requested %s, valid until %s", w.RequestedAt.Local().Format(time.DateTime), w.ExpiresAt.Local().Format(time.TimeOnly))
}
