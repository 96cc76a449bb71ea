package planecmd

import (
	"context"
	"fmt"
	"strings"
	"time"

	"fleet.example/fleet/core/cli/ask"
	"fleet.example/fleet/core/cli/view"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/operator"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/planeclient"
	"fleet.example/fleet/core/wire"
)

func auditCommand() *command.Command {
	return &command.Command{Name: "audit", Mux: command.Mux{Begins: command.BeginsWithOutput},
		Summary: "show the plane's audit log, or verify it",
		Flags: append(command.JSONFlags(true),
			command.Duration(nil, "since", 0, "only entries that are newer than `D`, such as 24h"),
			command.String(nil, "machine", "", "only entries about `MACHINE`; for a deleted machine, give its ID")),
		Run: auditList,
		Verbs: []*command.Command{{Name: "verify", Summary: "verify the hash chain of the audit log",
			Help: `fleet computes the whole chain again and compares it with the last entry that it
verified before. It fails if an entry was changed or removed. The operator of the plane can
remove old entries with planed audit prune, which the log records. It is then valid if you
verified it up to these entries before, or never.

A plane that was restored from a backup has lost its latest entries. If you know that
this is the reason, --reset accepts the chain as it is now.`,
			Flags: append(command.JSONFlags(true), command.Bool(nil, "reset", "ignore the result of the previous verification")),
			Run:   auditVerify}}}
}

func auditList(ctx context.Context, c *command.Call) error {
	if c.IsSet("machine") {
		if err := fanout.CheckWord(c.String("machine")); err != nil {
			return err
		}
	}
	return ask.OnPlane(c, func(p *planeclient.Client) error {
		var f planeclient.AuditFilter
		if d := c.Span("since"); d > 0 {
			f.Since = time.Now().Add(-d)
		}
		if word := c.String("machine"); word != "" {
			if f.Machine = word; !wire.IsMachineID(word) {
				m, err := fanout.AtPlane(ctx, p, word, false)
				if err != nil {
					return err
				}
				f.Machine = m.ID
			}
		}
		out := view.NewLongList(c, AuditGrid)
		begin := func(head wire.AuditHead) {
			out.Head = wire.Audit{Schema: wire.SchemaAudit, Head: head, Entries: []wire.AuditEntry{}}
		}
		return out.End(p.EachEntryUpToHead(ctx, f, begin, out.Add), "no entries")
	})
}

// AuditGrid formats audit entries as a table. The SUBJECT column omits the "machine:" prefix.
func AuditGrid(entries []wire.AuditEntry) *view.Grid {
	g := &view.Grid{Head: []string{"SEQ", "AT", "ACTOR", "ACTION", "SUBJECT", "DETAIL"}, Flex: []int{2, 4, 5}}
	for _, e := range entries {
		g.Add(view.Words(fmt.Sprint(e.Seq), e.At.UTC().Format("2006-01-02T15:04:05Z"), e.Actor, e.Action,
			strings.TrimPrefix(e.Subject, "machine:"), view.Pairs(e.Detail))...)
	}
	return g
}

func auditVerify(ctx context.Context, c *command.Call) error {
	p, client, err := operator.Connect(c)
	if err != nil {
		return err
	}
	defer client.Close()
	known := p.AuditHead()
	if c.Bool("reset") {
		known = wire.AuditHead{}
	}
	chain := auditChain{known: known}
	last, err := client.EachEntry(ctx, planeclient.AuditFilter{}, func(e wire.AuditEntry, _ int) error { return chain.add(e) })
	if err != nil {
		return err
	}
	if err := chain.end(last); err != nil {
		return err
	}
	head := chain.head
	if err := p.SetAuditHead(ctx, head); err != nil {
		return err
	}
	if c.WantsJSON() {
		doc := wire.AuditVerified{Schema: wire.SchemaVerified, OK: true, Head: head}
		if known.Seq > 0 {
			doc.Before = &known
		}
		if chain.removed.Seq > 0 {
			doc.Removed = &chain.removed
		}
		return c.Print(doc)
	}
	before := "first verification on this computer"
	if known.Seq > 0 {
		before = fmt.Sprintf("it contains entry %d, where the previous verification ended", known.Seq)
	}
	if n := chain.removed.Seq; n > 0 {
		before += fmt.Sprintf("; the plane's operator removed the entries up to %d", n)
	}
	_, err = c.Stdout.Printf("%d entries, the chain is valid; %s\nhead %s\n", head.Seq-chain.removed.Seq, before, head.Hash)
	return err
}
