package machine

import (
	"context"
	"errors"
	"slices"
	"sync"

	"fleet.example/fleet/core/cli/support/releasecmd"
	"fleet.example/fleet/core/cli/support/termtable"
	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/lookup"
)

// maxSingleDeletes is the maximum number of machines to delete one by one. Larger selections are deleted in
// batches.
const maxSingleDeletes = 100

var deleteSpec = fanout.CommandSpec{DryRunVerb: "delete", Destructive: true, QueuesTeamChanges: true}

func deleteCommand() *command.Command {
	return &command.Command{
		Name:      "delete",
		ArgsUsage: "MACHINE…|SELECTOR",
		Summary:   "delete machines at the plane",
		Help: `The machine's credential is revoked immediately, and fleet removes its link from your
workstation. At its next check-in, the agent learns that the machine was deleted and stops
checking in. The agent and its files stay on the machine until you run fleet uninstall HOST. The
machine's events stay in fleet events for 400 days.

On a terminal, fleet asks before deleting a machine that is online and has no link, unless you
pass --yes.

MACHINE must be an exact ID or name. --all and selectors require --yes. fleet deletes more
than 100 machines in groups of up to 256, unless --parallel or --max-failed is set.`,
		Flags:   command.JSONFlags(true).With(deleteSpec.Flags()...),
		MaxArgs: -1,
		Run:     factory.AdaptRun(runDelete),
	}
}

func runDelete(ctx context.Context, c *factory.Call) error {
	selection, err := deleteSpec.ParseSelection(c.Call)
	if err != nil {
		return err
	}
	plane, client, err := c.Factory.ConnectPlane()
	if err != nil {
		return err
	}

	d := &deletion{plane: plane, client: client, dryRun: selection.DryRun, deleteAtPlane: client.Delete}
	machines, err := selection.ResolveMachines(ctx, c, d.find)
	if err != nil {
		return err
	}

	links, _ := linksByMachine(c) // the links only improve the uninstall hint, so ignore errors
	if len(machines) > maxSingleDeletes && !selection.ParallelGiven && selection.MaxFailed == 0 {
		d.deleteAtPlane = client.NewBatchDeleter().Delete
		selection.Parallel = 2 * wire.MaxDeletions // fill the next batch while the current one is being sent
	}

	var rows map[string]wire.Machine
	asks := c.Interactive() && !selection.HasYesFlag
	talksToUser := asks || !c.WantsJSON()
	if talksToUser && !selection.DryRun {
		rows, _ = client.ResolveMachines(ctx, lookup.IDs(machines)) // the records only improve a hint and a question
	}

	if asks {
		if err := confirmOnlineWithoutLink(ctx, c.Call, machines, rows, links); err != nil {
			return err
		}
	}

	if !selection.DryRun {
		releasecmd.RecordVersionVerdicts(ctx, c, "")
	}

	replaced := map[string]bool{}
	for _, m := range machines {
		entry, _ := plane.TeamEntries().Get(m.ID) // a restored plane can lack the label
		replaced[m.ID] = rows[m.ID].Labels[naming.ReplacedByLabel] != "" || entry.Labels[naming.ReplacedByLabel] != ""
	}
	deleteErr := selection.RunEach(ctx, c, machines, d.deleteOne, nil)

	deleted := slices.DeleteFunc(machines, d.wasNotDeleted)
	unlinkErr := unlinkDeleted(ctx, plane, deleted)
	for _, m := range deleted {
		if next, found := sameNameSuccessor(plane, m); found {
			replaced[m.ID] = replaced[m.ID] || links[m.ID].Host == next.Host
			if assignErr := assignFreedName(plane, links[m.ID], next); unlinkErr == nil {
				unlinkErr = assignErr
			}
		}
	}

	if !c.WantsJSON() {
		for _, m := range deleted {
			if rows[m.ID].Admission != nil {
				c.Notef("%s had not joined yet; its admission is revoked", m.DisplayName())
				continue
			}

			if replaced[m.ID] { // an uninstall there could remove the new agent
				c.Notef("%s was replaced by another machine; if you removed the old disk, it still contains the agent and your files", m.DisplayName())
				continue
			}

			if _, isForgotten := d.teamOnlyIDs.Load(m.ID); isForgotten {
				c.Notef("%s existed only in the team's directory; to let it rejoin, reflash it, or remove its agent and add it as a new machine", m.DisplayName())
			}
			c.Notef("the agent may still be on %s; to remove it, %s", m.DisplayName(), uninstallInstructions(links, m.ID, rows[m.ID].Agent))
		}
	}

	if unlinkErr != nil {
		return unlinkErr
	}
	return deleteErr
}

// confirmOnlineWithoutLink asks before present machines without a link are deleted, because somebody must go to them to
// bring them back.
func confirmOnlineWithoutLink(ctx context.Context, c *command.Call, machines []lookup.Machine,
	rows map[string]wire.Machine, links map[string]localstate.Link) error {
	var names []string
	for _, m := range machines {
		if _, linked := links[m.ID]; !linked && rows[m.ID].Presence == wire.Present {
			names = append(names, m.DisplayName())
		}
	}

	if len(names) == 0 {
		return nil
	}

	c.Notef("online, but with no SSH link on this workstation: %s", phrase.JoinNamesTruncated(names))
	c.Notef("a deleted machine accepts no orders, so rejoining it may require a site visit")
	c.Notef("your files and secrets remain on its disk")
	if len(machines) == 1 && rows[machines[0].ID].Accepting {
		c.Notef("to remove its agent too, answer no and run: %s", command.Quote("fleet", "uninstall", machines[0].ID, "--or-order"))
	}

	agreed, err := c.Confirm(ctx, "Delete (yes/no)? ")
	if err != nil || agreed {
		return err
	}

	return fault.New(fault.Refused, "not_confirmed", "nothing was deleted")
}

// deletion holds the state of a running fleet delete command.
type deletion struct {
	plane         *localstate.Plane
	client        *planeclient.Client
	dryRun        bool
	deleteAtPlane func(ctx context.Context, id string) (wire.DeleteAnswer, error)
	deletedIDs    sync.Map // the keys are the IDs of the machines that were deleted
	// teamOnlyIDs has the IDs of the machines that only the team has.
	teamOnlyIDs sync.Map
}

// find looks up an exact ID or name. If that machine is already deleted, find removes its link.
func (d *deletion) find(ctx context.Context, _ *factory.Call, idOrName string) (lookup.Machine, error) {
	m, err := lookup.FindAtPlane(ctx, d.client, idOrName, true)
	if err == nil {
		err = lookup.CheckNameAgainstLinks(ctx, d.plane, d.client, idOrName, m)
	}
	if isNotAtPlane(err) {
		if entry, found := d.findOnlyInTeam(ctx, idOrName); found {
			d.teamOnlyIDs.Store(entry.ID, true)
			return lookup.Machine{ID: entry.ID, Name: entry.Name}, nil
		}
	}
	if err != nil && !d.dryRun {
		err = errors.Join(err, unlinkIfDeleted(ctx, d.plane, err))
	}

	return lookup.Machine{ID: m.ID, Name: m.Name}, err
}

// findOnlyInTeam finds a machine of the team that the plane lacks, as after a restore or an interrupted deletion.
func (d *deletion) findOnlyInTeam(ctx context.Context, idOrName string) (entry localstate.TeamEntry, found bool) {
	entries, _ := d.plane.TeamEntries().All() // the caller has an error already
	entries = slices.DeleteFunc(entries, func(e localstate.TeamEntry) bool { return e.ID != idOrName && e.Name != idOrName })
	if len(entries) != 1 || d.plane.Team() == nil || d.plane.Login().HasLimitedKey() {
		return entry, false
	}
	_, err := d.client.Machine(ctx, entries[0].ID)
	return entries[0], isNotAtPlane(err)
}

// isNotAtPlane reports whether the plane has said that it has deleted a machine, or does not know it.
func isNotAtPlane(err error) bool {
	return fault.CodeOf(err) == wire.CodeNotFound || errors.As(err, new(*planeclient.MachineDeletedError))
}

func (d *deletion) deleteOne(ctx context.Context, one *fanout.MachineCall) (fanout.Outcome, error) {
	_, err := d.deleteAtPlane(ctx, one.ID) // the plane also says whether the caller may delete
	_, isForgotten := d.teamOnlyIDs.Load(one.ID)
	isOnlyInTeam := err != nil && isForgotten && isNotAtPlane(err)
	if err != nil && !isOnlyInTeam {
		return fanout.Outcome{}, err
	}
	d.deletedIDs.Store(one.ID, true)
	show := termtable.MachineResultPrinter(one.ID, one.Name, "deleted")
	return fanout.Outcome{Description: "deleted", Changed: new(true), PrintText: show}, nil
}

func (d *deletion) wasNotDeleted(m lookup.Machine) bool {
	_, deleted := d.deletedIDs.Load(m.ID)
	return !deleted
}

// unlinkIfDeleted removes a machine's link if err reports that the machine has already been deleted.
func unlinkIfDeleted(ctx context.Context, p *localstate.Plane, err error) error {
	gone, ok := errors.AsType[*planeclient.MachineDeletedError](err)
	if !ok {
		return nil
	}
	return p.MachineKeys().ForgetDeletedMachines(ctx, gone.Deleted.Machine)
}

// unlinkDeleted removes the local SSH links of deleted machines in one write, even if ctx is canceled. Links
// that remain because fleet was killed are harmless: the same happens when somebody else deletes a machine.
func unlinkDeleted(ctx context.Context, p *localstate.Plane, machines []lookup.Machine) error {
	if len(machines) == 0 {
		return nil
	}

	ids := make([]string, len(machines))
	for i, m := range machines {
		ids[i] = m.ID
	}

	if err := p.MachineKeys().ForgetDeletedMachines(ctx, ids...); err != nil {
		return fault.New(fault.Failure, fault.CodeFailure, "cannot remove the links of the deleted machines: %w", err).
			WithHint("remove each link with a command such as: fleet host unlink %s", ids[0])
	}

	return nil
}

// uninstallInstructions returns instructions for removing the agent from a deleted machine.
func uninstallInstructions(links map[string]localstate.Link, id string, agent wire.MachineAgent) string {
	if link, ok := links[id]; ok {
		return "run: " + command.Quote(link.UninstallCommand()...)
	}

	const (
		there  = "run this on the machine, under the agent's account"
		system = "/var/lib/fleet-agent/$(id -un)/current/agentd uninstall"
		user   = " (in a shared home, * is that host's directory): ~/.local/share/fleet-agent/*/current/agentd uninstall"
	)

	switch agent.Scope {
	case "system":
		return there + ": " + system
	case "": // the plane has no report of the machine
		return there + user + "; for a system service: " + system
	}

	return there + user
}

// sameNameSuccessor returns the only remaining link with the name of a deleted machine.
func sameNameSuccessor(p *localstate.Plane, deleted lookup.Machine) (next localstate.Link, found bool) {
	next, found, _ = p.Links().Find(deleted.Name, true)
	return next, found && deleted.Name != "" && next.MachineID != deleted.ID
}

// assignFreedName names a machine that has no name in the team, because a deleted machine had that name. The name is confirmed
// if the deleted machine had it confirmed, at the same SSH destination.
func assignFreedName(p *localstate.Plane, deleted, next localstate.Link) error {
	entry, err := p.TeamEntries().Get(next.MachineID)
	if err != nil || entry.ID == "" || entry.Name != "" {
		return err
	}
	old, _ := p.TeamEntries().Get(deleted.MachineID) // the entries have just been read
	isReinstall := deleted.Host == next.Host && slices.Equal(deleted.SSHArgs, next.SSHArgs)
	if isReinstall && old.Name == next.MachineName && !old.HasSelfChosenName() {
		return p.TeamChangeQueue().QueueName(next.MachineID, next.MachineName)
	}
	return p.TeamChangeQueue().Queue(localstate.TeamChange{Kind: localstate.ChangeLink, SubjectMachineOrHost: next.MachineID})
}
