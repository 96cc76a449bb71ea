package host

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"fleet.example/fleet/core/cli/ask"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/wire"
)

func runDeny(ctx context.Context, e *env, c *command.Call) error {
	code, err := typedCode(c)
	if err != nil {
		return err
	}
	_, client, err := e.plane()
	if err != nil {
		return err
	}
	defer client.Close()
	did, err := client.Deny(ctx, code)
	return c.Show(did, err, func() error {
		_, err := c.Stdout.Printf("denied; the machine reported: %s\n", says(did.Report))
		return err
	})
}

// typedCode returns the CODE argument in normalized form. A malformed code is rejected locally, so that the
// plane does not count it as a wrong guess.
func typedCode(c *command.Call) (string, error) {
	code, ok := wire.NormalCode(c.Arg(0))
	if !ok {
		return "", fault.Usagef("%q is not a code: a code has %d letters and digits, such as ABCD-EFGH", c.Arg(0), wire.CodeLength)
	}
	return code, nil
}

// says formats a machine's description of itself as one line.
func says(r wire.EnrollReport) string {
	return fmt.Sprintf("%s on %s, %s/%s", r.Account, r.Host, r.OS, r.Arch)
}

func runApprove(ctx context.Context, e *env, c *command.Call) error {
	code, err := typedCode(c)
	if err != nil {
		return err
	}
	set, err := labels(c.StringSlice("label"))
	if err != nil {
		return err
	}
	if n := c.String("name"); n != "" && wire.CheckName(n) != nil {
		return fault.Usagef("--name: %s", wire.ErrName)
	}
	p, client, err := e.plane()
	if err != nil {
		return err
	}
	defer client.Close()
	waits, err := client.LookAtCode(ctx, code)
	if err != nil {
		return err
	}
	if !c.WantsJSON() {
		showWaiting(c, waits)
	}
	if !c.Bool("yes") {
		if !c.Interactive() || c.WantsJSON() {
			return fault.Usagef("cannot prompt for approval").WithHint("the machine reports: %s; use --yes to approve it", says(waits.Report))
		}
		if ok, err := confirm(ctx, c, "Admit it as your machine (yes/no)? "); err != nil {
			return err
		} else if !ok {
			return fault.New(fault.Refused, "not_approved", "not approved; the machine is still waiting").WithHint("to refuse it, run: fleet deny %s", wire.ShowCode(code))
		}
	}
	req := wire.CodeRequest{Code: code, Name: c.String("name"), Labels: set}
	did, err := client.Approve(ctx, req)
	if wantsTouch(err) {
		if req.Touch, err = e.touch(ctx, p, client, wire.ApproveSubject(code)); err != nil {
			return err
		}
		did, err = client.Approve(ctx, req)
	}
	if err == nil {
		// If no name was given, the machine will suggest its host name in its first check.
		m := wire.Machine{ID: did.Machine, Name: cmp.Or(did.Name, waits.Report.Host), Owner: did.Owner}
		old := replacer{p, client, ask.KnownLinks(p), asker(c, func() {})}
		err = old.settle(ctx, m, install.Options{Name: req.Name}, c.Notef)
	}
	return c.Show(did, err, func() error {
		_, err := c.Stdout.Printf("%s  %s  admitted, belongs to %s\n", did.Machine, did.Name, did.Owner)
		return err
	})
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

// confirm asks a question on the terminal. It returns true only for the answers yes and y.
func confirm(ctx context.Context, c *command.Call, question string) (bool, error) {
	c.Stderr.Printf("%s", question)
	answer := make(chan string, 1)
	go func() { // this goroutine ends when the person has typed a line, or when the program ends
		line, _ := bufio.NewReader(c.Stdin).ReadString('\n')
		answer <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case a := <-answer:
		return a == "yes" || a == "y", nil
	case <-ctx.Done():
		return false, ctx.Err()
	}
}
