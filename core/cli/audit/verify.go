package audit

import (
	"context"
	"fmt"

	"fleet.example/fleet/core/cli/support/factory"
	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/wire"
)

type verifyOptions struct {
	reset bool
}

func verifyCommand() *command.Command {
	var opts verifyOptions
	return &command.Command{
		Name:    "verify",
		Summary: "verify the hash chain of the audit log",
		Help: `fleet computes the whole chain again and compares it with the last entry that it
verified before. It fails if an entry was changed or removed. The operator of the plane can
remove old entries with planed audit prune, which the log records. It is then valid if you
verified it up to these entries before, or never.

A plane that was restored from a backup has lost its latest entries. If you know that
this is the reason, --reset accepts the chain as it is now.`,
		Flags: command.JSONFlags(true).With(command.Bool(&opts.reset, "reset", "ignore the result of the previous verification")),
		Run:   factory.Run(func(ctx context.Context, c *factory.Call) error { return runVerify(ctx, c, opts) }),
	}
}

func runVerify(ctx context.Context, c *factory.Call, opts verifyOptions) error {
	plane, client, err := c.Factory.Connect()
	if err != nil {
		return err
	}

	var chain auditChain
	if !opts.reset {
		chain.known = plane.AuditHead()
	}
	last, err := client.EachEntry(ctx, planeclient.AuditFilter{}, func(e wire.AuditEntry, _ int) error { return chain.add(e) })
	if err != nil {
		return err
	}
	if err := chain.end(last); err != nil {
		return err
	}
	if err := plane.SetAuditHead(ctx, chain.head); err != nil {
		return err
	}
	return printVerified(c.Call, chain)
}

func printVerified(c *command.Call, chain auditChain) error {
	if c.WantsJSON() {
		doc := wire.AuditVerified{Schema: wire.SchemaVerified, OK: true, Head: chain.head}
		if chain.known.Seq > 0 {
			doc.Before = &chain.known
		}
		if chain.removed.Seq > 0 {
			doc.Removed = &chain.removed
		}
		return c.Print(doc)
	}
	before := "first verification on this computer"
	if chain.known.Seq > 0 {
		before = fmt.Sprintf("it contains entry %d, where the previous verification ended", chain.known.Seq)
	}
	if n := chain.removed.Seq; n > 0 {
		before += fmt.Sprintf("; the plane's operator removed the entries up to %d", n)
	}
	_, err := c.Stdout.Printf("%d entries, the chain is valid; %s\nhead %s\n", chain.head.Seq-chain.removed.Seq, before, chain.head.Hash)
	return err
}
