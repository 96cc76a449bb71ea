package batch

import (
	"context"
	"slices"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/lookup"
)

// Printer tells a person what happens. Its methods are safe for concurrent use.
type Printer interface {
	// Notef prints a line that the person must see.
	Notef(format string, args ...any)
	// Verbosef prints a line only for a person who has asked for details.
	Verbosef(format string, args ...any)
	// NameFailures gets the machines that can have no order, before anything is signed. It reports whether it has printed
	// their errors.
	NameFailures(failed []Member) (printed bool)
}

// Agents reaches the agents of linked machines. Its method is safe for concurrent use.
type Agents interface {
	Identity(ctx context.Context, m lookup.Machine) (*wire.Identity, error)
}

// Client submits, retries and cancels the batches of one command. It closes nothing that it is given, and is not safe for
// concurrent use.
type Client struct {
	*Finder
	Key   Key
	Depot *localstate.Depot // nil if the person has not chosen one
	Dirs  localstate.Dirs   // remembers how a bucket takes uploads
	// DepotClient returns the client of the depot for meetings.
	DepotClient func(depot.Location) *depot.Client
	Agents      Agents // fetches missing addresses
	// WarnsOfKey is set for a job, where no person notices that the key's time runs out. The warning clears it.
	WarnsOfKey bool
	// Urgent is set by a command that must work on a full depot: see depot.Need.
	Urgent bool
	// DryRun is set by a command that only plans. Prepare then removes nothing.
	DryRun bool
	// SkipsCache is set by a command that must see the documents of releases as the depot has them.
	SkipsCache bool
	// AssumedLabels replaces the signed labels of the machines with these IDs, in a dry run of fleet label.
	AssumedLabels map[string]map[string]string

	room     depot.Reservation // the last one that was made, or nil
	roomNeed depot.Need
	// lacksList is set once the depot or a machine has shown a list of the team that this computer lacks.
	lacksList bool
}

// Submit prepares a request and sends it.
func (c *Client) Submit(ctx context.Context, request Request) ([]Member, error) {
	plan, err := c.Prepare(ctx, request)
	if err != nil {
		return nil, err
	}
	return c.Send(ctx, plan)
}

// Send is like Plan.Send, but first names the machines that can have no order. It returns all machines, sorted by name.
func (c *Client) Send(ctx context.Context, plan *Plan) ([]Member, error) {
	var failed []Member
	failedEarly := map[*Addressee]bool{}
	for _, a := range plan.Addressees {
		if a.Err != nil {
			failed = append(failed, a.member())
			failedEarly[a] = true
		}
	}
	named := c.Progress.NameFailures(failed)
	if err := plan.Send(ctx); err != nil {
		return nil, err
	}
	if ctx.Err() != nil {
		return nil, Interrupted("batch", plan.request.Batch)
	}
	var members []Member
	known := 0
	for _, a := range plan.Addressees {
		m := a.member()
		m.Named = named && failedEarly[a]
		members = append(members, m)
		if a.Known && a.Err == nil {
			known++
		}
	}
	if known > 0 {
		c.Progress.Notef("fleet: %s already submitted and will not run a second time", phrase.Count(known, "order was", "orders were"))
	}
	slices.SortStableFunc(members, func(x, y Member) int { return nameset.Compare(x.Name, y.Name) })
	return members, nil
}

func (a *Addressee) member() Member {
	return Member{Machine: a.Machine, Order: a.Order, Err: a.Err, NoUpload: !a.Uploads(), Earlier: a.Known && a.Order.StartedAt != nil}
}

// parallelRequests is how many requests to machines or to the depot run at once.
const parallelRequests = 16
