package batch

import (
	"context"
	"slices"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/workstation/batch/follow"
	"fleet.example/fleet/core/workstation/fanout"
	"fleet.example/fleet/core/workstation/keyring"
	"fleet.example/fleet/core/workstation/operator"
	"fleet.example/fleet/core/workstation/reach"
	"fleet.example/fleet/core/workstation/view"
)

// Client submits, retries and cancels batches. The caller must close it.
type Client struct {
	*Finder
	Call      *command.Call
	submitter Submitter
	key       keyring.Key
	depot     *follow.Depot // nil if the person has not chosen one
}

// Open returns a Client for the selected plane. "signKey" is the value of --sign-key.
func Open(c *command.Call, via reach.Reach, signKey string) (*Client, error) {
	o, err := OpenForMeetings(c, via, signKey)
	if err != nil {
		return nil, err
	}
	o.submitter.Depot = operator.ChosenDepot(c)
	o.depot = follow.NewDepot(o.submitter.Depot, o.Results, o.Plane, o.Store.OrderSigner)
	if o.depot != nil {
		o.depot.Expected = true
	}
	return o, nil
}

// OpenForMeetings is like Open, but leaves out the depot for output and files, which may need credentials.
func OpenForMeetings(c *command.Call, via reach.Reach, signKey string) (*Client, error) {
	finder, err := NewFinder(c)
	if err != nil {
		return nil, err
	}
	o := &Client{Finder: finder, Call: c, key: keyring.Key{Call: c, Plane: finder.Plane, File: signKey}}
	o.submitter = Submitter{Call: c, Plane: o.Plane, Client: o.Client, Store: o.Store, Results: o.Results, Key: &o.key, Via: via}
	return o, nil
}

// Close closes the connections to the plane, the depot and the ssh-agent.
func (o *Client) Close() {
	o.key.Close()
	o.submitter.Depot.Close()
	o.Client.Close()
}

// Depot returns the chosen depot, or nil.
func (o *Client) Depot() *operator.Depot { return o.submitter.Depot }

// Key returns the key that signs the orders.
func (o *Client) Key() *keyring.Key { return &o.key }

// FindMachine returns the machine that an argument names. Names come from the plane, so a compromised plane could
// reassign a name to another machine. findMachine therefore returns an error if this computer knows the machine by
// another name.
func (o *Client) FindMachine(ctx context.Context, _ *command.Call, word string) (fanout.Machine, error) {
	l, found, err := o.Plane.FindLink(word, true)
	if err != nil {
		return fanout.Machine{}, err
	}
	if found {
		if word != l.Machine {
			err = fanout.CheckLinkName(ctx, o.Plane, o.Client, l)
		}
		return fanout.Machine{ID: l.Machine, Name: l.Name, Link: &l}, err
	}
	m, err := machineForOrders(ctx, o.Plane, o.Client, word)
	if err != nil {
		return m, err
	}
	a, err := o.Plane.Address(m.ID)
	if err != nil {
		return m, err
	}
	known := a.Name
	if l, found, _ := o.Plane.FindLink(m.ID, true); found {
		known = l.Name
		m.Link = &l
	}
	if known != "" && known != m.Name && word != m.ID {
		return m, fault.New(fault.Refused, "renamed", "the machine %s is named %q at the plane, but this computer knows it as %q", m.ID, m.Name, known).
			WithHint("if somebody has renamed the machine, use its ID instead of the name")
	}
	return m, nil
}

// Prepare removes old local records, and prepares the request.
func (o *Client) Prepare(ctx context.Context, request Request) (*Plan, error) {
	if err := o.Store.dirs.Sweep(time.Now()); err != nil {
		operator.Verbosef(o.Call, "cannot remove the saved commands of old orders: %v", err)
	}
	if slices.ContainsFunc(request.Jobs, func(j Job) bool { return j.carriesFiles() }) {
		o.TryToFree(ctx, o.Call, "")
	}
	return o.submitter.Prepare(ctx, request)
}

// Submit submits a request for fleet run or fleet order retry, and returns its machines for a follow.Watch. It
// names the machines without an address before anything is signed.
func (o *Client) Submit(ctx context.Context, request Request) ([]follow.Member, error) {
	plan, err := o.Prepare(ctx, request)
	if err != nil {
		return nil, err
	}
	return o.Send(ctx, plan)
}

// Send is the part of Submit that follows Prepare.
func (o *Client) Send(ctx context.Context, plan *Plan) ([]follow.Member, error) {
	c := o.Call
	causes := fanout.CausesOn(c)
	for _, e := range plan.Entries {
		if e.Err != nil && !c.WantsJSON() {
			causes.Add(fanout.FailureOf(e.Machine, e.Err))
			e.Err = follow.Named(e.Err)
		}
	}
	causes.Flush()
	if err := plan.Send(ctx); err != nil {
		return nil, err
	}
	if ctx.Err() != nil {
		return nil, follow.Interrupted("batch", plan.request.Batch)
	}
	var members []follow.Member
	known := 0
	for _, e := range plan.Entries {
		members = append(members, follow.Member{Machine: e.Machine, Order: e.Order, Err: e.Err, Earlier: e.Known && e.Order.StartedAt != nil})
		if o.depot != nil {
			o.depot.Skip[e.ID] = !e.Uploads()
		}
		if e.Known && e.Err == nil {
			known++
		}
	}
	if known > 0 && !c.WantsJSON() {
		c.Notef("fleet: %s already submitted, and no machine runs an order twice", view.Count(known, "order was", "orders were"))
	}
	slices.SortStableFunc(members, func(a, b follow.Member) int { return nameset.Compare(a.Name, b.Name) })
	return members, nil
}

// Follow reports on a batch that was just submitted. Unless "detach" is set, it waits for the machines that are present
// and prints their output.
func (o *Client) Follow(ctx context.Context, report *fanout.Report, batch string, members []follow.Member, detach bool) error {
	watch := follow.Watch{Report: report, Plane: o.Results, Batch: batch}
	if detach {
		return watch.Detach(members)
	}
	links := follow.NewLinks(o.submitter.Via)
	defer links.Close()
	watch.Source = follow.Outputs{Plane: o.Results, Links: links, Depot: o.depot}
	watch.SuggestDepot = o.depot == nil
	watch.Waker = links
	defer o.TryToFree(ctx, o.Call, watch.Batch)
	return watch.Run(ctx, members)
}
