package host

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/cli/follow"
	"fleet.example/fleet/core/cli/reach"
	"fleet.example/fleet/core/cli/submit"
	"fleet.example/fleet/core/cli/view"
	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/fanout"
	"fleet.example/fleet/core/workstation/operator"
)

type orderRetryOptions struct {
	order   string
	addNew  bool
	values  valueOptions
	window  windowOptions
	signKey string
	wait    bool
}

func orderRetryCommand(b Build, via reach.Reach) *command.Command {
	opts := new(orderRetryOptions)
	return &command.Command{
		Name:    "retry",
		Args:    "ORDER",
		Summary: "submit a batch again to the machines that failed",
		Help: `fleet submits the same command with the same options. It covers the machines that failed, those
that got no order, and those whose orders the plane cancelled because of failures. MACHINE/ID
covers only that machine. The new orders replace the old ones in the batch, and the pacing
starts again. A successful retry clears the failure from fleet overview.

--new adds the machines that match the selector of the batch now, and are not in the batch.

The plane does not know the command, so run this on the computer that submitted the batch. That
computer keeps the command and the script for 30 days, but neither variables nor standard
input. Give them again with --env, --env-file and -i; fleet checks that they are the same. If
the window of the batch has closed, choose a new one with --expires.

fleet prints the ID of the batch. With --wait, it follows the new orders as fleet run does, and
has the same exit codes.`,
		Min:        1,
		Max:        1,
		Positional: []*string{&opts.order},
		Flags: slices.Concat(
			command.JSONFlags(true),
			command.Flags{command.Bool(&opts.addNew, "new", "add the machines that match the selector now")},
			opts.values.flags(),
			opts.window.flags(),
			command.Flags{
				signKeyFlag(&opts.signKey),
				command.Bool(&opts.wait, "wait", "wait for the machines that are present, and print their output"),
			},
		),
		Run: withEnv(b, func(ctx context.Context, e *env, c *command.Call) error { return runOrderRetry(ctx, e, c, via, opts) }),
	}
}

func runOrderRetry(ctx context.Context, e *env, c *command.Call, via reach.Reach, opts *orderRetryOptions) error {
	if opts.addNew && strings.Contains(opts.order, "/") {
		return fault.Usagef("--new needs a whole batch, not MACHINE/ID")
	}
	values, err := opts.values.read(c)
	if err != nil {
		return err
	}
	o, err := newOrderer(e, via, opts.signKey)
	if err != nil {
		return err
	}
	defer o.close()
	r, err := findRetry(ctx, o, opts.order)
	if err != nil {
		return err
	}
	if opts.addNew {
		if err := r.addNew(ctx, c, o.Client); err != nil {
			return err
		}
	}
	request, err := r.request(o.Plane, values, &opts.window)
	if err != nil {
		return err
	}
	if len(request.Jobs) == 0 {
		c.Notef("fleet: nothing to retry: no machine of %s has failed", opts.order)
		if !c.WantsJSON() {
			return nil
		}
		return o.follow(ctx, request.Batch, nil, false, true)
	}
	members, err := o.submitBatch(ctx, request)
	if err != nil {
		return err
	}
	if !opts.wait && !c.WantsJSON() {
		noteRetried(c, members)
	}
	return o.follow(ctx, request.Batch, members, len(request.Members) > 1 || len(members) > 1, !opts.wait)
}

func noteRetried(c *command.Call, members []follow.Member) {
	var names []string
	for _, m := range members {
		if m.Err == nil {
			names = append(names, m.Label())
		}
	}
	if len(names) > 0 {
		c.Notef("submitted again to %s", view.Names(names))
	}
}

// retry collects the machines of a new round.
type retry struct {
	batch   wire.Batch
	members map[string]bool        // the machines that are in the batch
	records []*operator.Submission // the local records of the batch, the oldest first
	// again has the machines of the round, each with the record of the command that it gets.
	again map[string]repeated
}

type repeated struct {
	wire.MachinePlace
	record *operator.Submission
}

// findRetry returns the retry for the failed machines that an ORDER argument names.
func findRetry(ctx context.Context, o *orderer, word string) (*retry, error) {
	found, err := o.Find(ctx, word)
	if err != nil {
		return nil, err
	}
	whole := found
	if found.Batch == nil && found.Orders[0].Batch != "" {
		if whole, err = o.Find(ctx, found.Orders[0].Submitter+":"+found.Orders[0].Batch); err != nil {
			return nil, err
		}
	}
	if whole.Batch == nil {
		return nil, fault.New(fault.Refused, planeclient.CodeNoBatches, "cannot retry %s, because the plane did not know batches when it was submitted", word).
			WithHint("submit the command again with another --id")
	}
	r := &retry{batch: *whole.Batch, members: map[string]bool{}, again: map[string]repeated{}}
	local := o.Plane.Submissions()
	if err := r.readRecords(ctx, o, local); err != nil {
		return nil, err
	}
	for _, order := range whole.Orders {
		r.members[order.Machine] = true
	}
	if found == whole {
		r.addMissed()
	}
	for _, order := range found.Orders {
		if !needsRetry(order) {
			continue
		}
		record := local.OfOrder(order)
		if record == nil {
			record = r.latestFor(order.Machine) // another computer has submitted a later round
		}
		if record == nil {
			return nil, r.notHere("the order " + view.OrderName(order))
		}
		r.again[order.Machine] = repeated{wire.MachinePlace{Name: order.MachineName, ID: order.Machine}, record}
	}
	return r, nil
}

func needsRetry(o wire.OrderRecord) bool {
	return !o.Retried && o.Code != wire.OrderMachineDeleted && (o.Failed() || follow.NotBegun(o) != nil)
}

func (r *retry) readRecords(ctx context.Context, o *orderer, local *operator.Submissions) error {
	person, err := o.Person(ctx)
	if err != nil {
		return err
	}
	if person != r.batch.Submitter {
		return fault.New(fault.Refused, wire.CodeForbidden, "only %s can retry the batch %s", r.batch.Submitter, r.batch.ID).
			WithHint("ask %s to run fleet order retry %s on the computer that submitted it", command.Quote(r.batch.Submitter), r.batch.ID)
	}
	for _, s := range local.Of(r.batch.ID) {
		if s.Submitter == person {
			r.records = append(r.records, s)
		}
	}
	if len(r.records) == 0 {
		return r.notHere("the batch " + r.batch.ID)
	}
	return nil
}

func (r *retry) notHere(what string) error {
	return fault.New(fault.NotFound, "no_record", "this computer does not have the command of %s", what).
		WithHint("run fleet order retry %s on the computer that submitted it at %s; that computer keeps the command for 30 days", r.batch.ID, r.batch.SubmittedAt)
}

func (r *retry) latestFor(machine string) *operator.Submission {
	for _, s := range slices.Backward(r.records) {
		if slices.Contains(s.Machines, machine) {
			return s
		}
	}
	return nil
}

// addMissed adds the machines that were selected, but never got their order.
func (r *retry) addMissed() {
	for _, s := range r.records {
		for _, m := range s.Missed {
			if !r.members[m.ID] {
				r.again[m.ID] = repeated{m, s}
			}
		}
	}
}

// addNew adds the machines that match a selector of the batch, and are not in it. If several selectors match a machine,
// the latest one decides.
func (r *retry) addNew(ctx context.Context, c *command.Call, client *planeclient.Client) error {
	asked := false
	for _, s := range slices.Backward(r.records) {
		if s.Filter == nil {
			continue
		}
		places, err := client.Places(ctx, *s.Filter)
		if err != nil {
			return err
		}
		asked = true
		fanout.NoteFacts(c, *s.Filter)
		for _, m := range places {
			if _, has := r.again[m.ID]; !has && !r.members[m.ID] {
				r.again[m.ID] = repeated{m, s}
			}
		}
	}
	if !asked {
		return fault.Usagef("--new needs a batch that was submitted with a selector or --all")
	}
	return nil
}

// request returns the new round, with one job for each record.
func (r *retry) request(p *operator.Plane, values submit.Values, window *windowOptions) (submit.Request, error) {
	request := submit.Request{Batch: r.batch.ID, Round: r.batch.Round + 1, Pacing: r.batch.Pacing, Members: r.members, Needs: "fleet order retry"}
	places := map[*operator.Submission][]wire.MachinePlace{}
	for _, m := range r.again {
		places[m.record] = append(places[m.record], m.MachinePlace)
	}
	now := time.Now()
	for _, s := range r.records {
		if len(places[s]) == 0 {
			continue
		}
		job := submit.Job{Stem: s.Stem, Work: s.Work, Values: values, ExpiryChosen: window.expiresSet}
		err := cmp.Or(values.Match(s), window.apply(&job.Work, now))
		if err != nil {
			return request, err
		}
		slices.SortFunc(places[s], wire.MachinePlace.Compare)
		if job.Machines, err = fanout.WithLinks(p, places[s]); err != nil {
			return request, err
		}
		request.Jobs = append(request.Jobs, job)
	}
	return request, nil
}
