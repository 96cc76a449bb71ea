package audit

import (
	"context"
	"fmt"
	"strings"
	"time"

	"fleet.example/fleet/core/cli/support/planeops"
	"fleet.example/fleet/core/cli/support/termtable"
	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/lookup"
)

type auditOptions struct {
	since      string
	machine    string
	machineSet bool
}

// Command returns fleet audit.
func Command() *command.Command {
	var opts auditOptions
	return &command.Command{
		Name:    "audit",
		Summary: "show the plane's audit log, or verify it",
		Flags: command.ListFlags().With(
			command.String(&opts.since, "since", "", "only entries since `TIME`: 24h, or 2026-01-31"),
			command.String(&opts.machine, "machine", "", "only entries about `MACHINE`; for a deleted machine, give its ID").TrackSet(&opts.machineSet),
		),
		OptionalSub: []*command.Command{verifyCommand()},
		MuxPolicy:   command.MuxPolicy{CommitPoint: command.CommitOnOutput},
		Run:         factory.AdaptRun(func(ctx context.Context, c *factory.Call) error { return runAudit(ctx, c, opts) }),
	}
}

func (o auditOptions) check() error {
	if o.machineSet {
		return lookup.CheckNameOrID(o.machine)
	}
	return nil
}

func runAudit(ctx context.Context, c *factory.Call, opts auditOptions) error {
	if err := opts.check(); err != nil {
		return err
	}
	since, err := planeops.ParseSinceFilter(opts.since, time.Now())
	if err != nil {
		return err
	}
	_, client, err := c.Factory.ConnectPlane()
	if err != nil {
		return err
	}

	filter := planeclient.AuditFilter{MachineID: opts.machine, Since: since}
	if opts.machine != "" && !wire.IsMachineID(opts.machine) {
		m, err := fanout.FindUndisputedMachine(ctx, c, client, opts.machine)
		if err != nil {
			return err
		}
		filter.MachineID = m.ID
	}

	names := machineNames{}
	out := termtable.NewLongList(c.Call, func(entries []printedEntry) *termtable.Grid {
		names.resolveMissing(ctx, client, entries)
		return auditGrid(entries, names)
	})
	setHead := func(head wire.AuditHead) {
		out.Envelope = printedLog{Audit: wire.Audit{Schema: wire.SchemaAudit, Head: head}, Entries: []printedEntry{}}
	}
	err = client.EachAuditEntryUpToHead(ctx, filter, setHead, func(e *wire.AuditEntry, memory int) error {
		return out.Add(&printedEntry{AuditEntry: *e, MachineID: machineOf(e)}, memory)
	})
	return out.Finish(err, "no entries")
}

// printedLog is the output of fleet audit --json.
type printedLog struct {
	wire.Audit
	// Entries has the selected entries, the earliest first.
	Entries []printedEntry `json:"entries"`
}

// printedEntry is an entry with the fields that fleet derives from it. They are not part of wire.AuditEntry, all of whose fields
// are hashed.
type printedEntry struct {
	wire.AuditEntry
	// MachineID is the ID of the machine in "subject", or else of the one in "actor". It is absent if neither is a machine.
	// It is not covered by "hash".
	MachineID string `json:"machine_id,omitempty"`
}

// machineOf returns printedEntry.MachineID.
func machineOf(e *wire.AuditEntry) string {
	for _, party := range []string{e.Subject, e.Actor} {
		if id, isMachine := strings.CutPrefix(party, machinePrefix); isMachine {
			return id
		}
	}
	return ""
}

// machinePrefix begins an actor or a subject that is a machine.
const machinePrefix = "machine:"

// machineNames holds the present names of machines, by ID. A deleted machine has none.
type machineNames map[string]string

// resolveMissing looks up the names of the machines that the entries mention. If that fails, the table shows their IDs.
func (n machineNames) resolveMissing(ctx context.Context, client *planeclient.Client, entries []printedEntry) {
	var ids []string
	for _, e := range entries {
		for _, party := range []string{e.Actor, e.Subject} {
			id, isMachine := strings.CutPrefix(party, machinePrefix)
			if _, asked := n[id]; isMachine && !asked && wire.IsMachineID(id) {
				n[id] = ""
				ids = append(ids, id)
			}
		}
	}

	found, _ := client.ResolveMachines(ctx, ids)
	for id, m := range found {
		n[id] = m.Name
	}
}

// auditGrid formats audit entries as a table. It shows a machine's ID instead of its name if the name is missing or not
// unique.
func auditGrid(entries []printedEntry, names machineNames) *termtable.Grid {
	bearers := map[string]int{}
	for _, name := range names {
		bearers[name]++
	}

	show := func(party string) string {
		id, isMachine := strings.CutPrefix(party, machinePrefix)
		if name := names[id]; isMachine && name != "" && bearers[name] == 1 {
			return machinePrefix + name
		}
		return party
	}

	g := &termtable.Grid{Header: []string{"SEQ", "AT", "ACTOR", "ACTION", "SUBJECT", "DETAIL"}, TruncatableColumns: []int{2, 4}, TruncateFirst: []int{5}}
	for _, e := range entries {
		detail := map[string]string{}
		for key, value := range e.Detail {
			detail[key] = printable.ReformatRFC3339(value, time.Local)
		}
		g.Add(termtable.PlainCells(fmt.Sprint(e.Seq), printable.LocalTime(e.At.Time), show(e.Actor), e.Action,
			strings.TrimPrefix(show(e.Subject), machinePrefix), phrase.FormatPairs(detail))...)
	}

	return g
}
