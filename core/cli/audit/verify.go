package audit

import (
	"context"
	"fmt"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
)

type verifyOptions struct {
	ignoresLastRun bool
}

func verifyCommand() *command.Command {
	var opts verifyOptions
	return &command.Command{
		Name:    "verify",
		Summary: "verify the hash chain of the audit log",
		Help: `fleet recomputes the whole chain and compares it with the last entry it verified previously. It
fails if an entry was modified or removed. The plane's operator can remove old entries with
planed audit prune, which is itself logged. A pruned log is still valid if you had already
verified the removed entries, or if you are verifying it for the first time.

A plane that was restored from a backup is missing its latest entries. If you know that this
caused the failure, use --reset to accept the current chain.`,
		Flags: command.JSONFlags(true).With(command.Bool(&opts.ignoresLastRun, "reset", "ignore the result of the previous verification")),
		Run:   factory.AdaptRun(func(ctx context.Context, c *factory.Call) error { return runVerify(ctx, c, opts) }),
	}
}

func runVerify(ctx context.Context, c *factory.Call, opts verifyOptions) error {
	plane, client, err := c.Factory.ConnectPlane()
	if err != nil {
		return err
	}

	var chain auditChain
	if !opts.ignoresLastRun {
		chain.lastRunHead = plane.VerifiedAuditHead()
	}
	last, err := client.EachAuditEntry(ctx, planeclient.AuditFilter{}, func(e wire.AuditEntry, _ int) error { return chain.verifyNext(e) })
	if err != nil {
		return err
	}
	if err := chain.verifyComplete(last); err != nil {
		return err
	}
	if err := plane.SetVerifiedAuditHead(ctx, chain.verifiedHead); err != nil {
		return err
	}
	return printVerified(c.Call, chain)
}

func printVerified(c *command.Call, chain auditChain) error {
	if c.WantsJSON() {
		doc := wire.AuditVerifyResult{Schema: wire.SchemaAuditVerified, OK: true, Head: chain.verifiedHead}
		if chain.lastRunHead.Seq > 0 {
			doc.HeadBefore = &chain.lastRunHead
		}
		if chain.lastPruned.Seq > 0 {
			doc.LastRemoved = &chain.lastPruned
		}
		return c.PrintJSON(doc)
	}

	before := "first verification on this workstation"
	if chain.lastRunHead.Seq > 0 {
		before = fmt.Sprintf("it contains entry %d, where the previous verification ended", chain.lastRunHead.Seq)
	}

	if n := chain.lastPruned.Seq; n > 0 {
		before += fmt.Sprintf("; the plane's operator removed the entries up to %d", n)
	}

	_, err := c.Stdout.Printf("%d entries, the chain is valid; %s\nhead %s\n", chain.verifiedHead.Seq-chain.lastPruned.Seq, before, chain.verifiedHead.Hash)
	return err
}
