package upkeep

import (
	"cmp"
	"context"
	"reflect"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/batch/follow"
	"fleet.example/fleet/core/workstation/env"
	"fleet.example/fleet/core/workstation/fanout"
	"fleet.example/fleet/core/workstation/keyring"
	"fleet.example/fleet/core/workstation/operator"
	"fleet.example/fleet/core/workstation/reach"
)

const Help = `With --or-order, fleet first uses SSH where it works. It then leaves one batch of orders for the
other machines, and follows it as fleet run does. Each of the two parts has its own canaries. If
the first part fails, fleet submits nothing.`

// Options holds --or-order and the flags that depend on it.
type Options struct {
	On      bool
	canary  int
	window  batch.Window
	SignKey string
}

func (o *Options) Flags() command.Flags {
	return command.Flags{command.Bool(&o.On, "or-order", "leave an order for machines that SSH does not reach")}.With(o.dependentFlags()...)
}

func (o *Options) dependentFlags() command.Flags {
	return command.Flags{
		command.Int(&o.canary, "canary", 0, "with --or-order, start no other machine until `N` have succeeded"),
		o.window.ExpiresFlag(),
		keyring.Flag(&o.SignKey),
	}
}

func (o *Options) Check(c *command.Call) error {
	if flag := c.FirstGiven(o.dependentFlags()); flag != "" && !o.On {
		return fault.Usagef("--%s needs --or-order", strings.TrimLeft(flag, "-"))
	}
	if o.canary < 0 {
		return fault.Usagef("--canary must be at least 0")
	}
	return nil
}

// Chore is a change of the agent that fleet can make over SSH or as an order.
//
// A machine gets an order only if SSH has not changed it, or if the order does no harm when it repeats the change.
// A lost connection could break that, so overSSH must then return an error other than fault.Unreachable.
type Chore struct {
	Spec    fanout.Spec
	OverSSH fanout.Do
	// AsOrder returns the order for a machine with this agent.
	AsOrder func(wire.MachineAgent) (Order, error)
	input   []byte // the standard input of the orders

	// The other fields are optional.
	Machines   *fanout.Selection                                 // replaces the machines of the command line
	MayBeEmpty bool                                              // it is no error if no machine is selected
	Load       func(agents map[string]wire.MachineAgent) error   // runs before all other functions
	Preview    func(fanout.Machine) (string, []wire.FieldChange) // says what a dry run would do
	Confirm    func(context.Context, []fanout.Machine) error     // runs before the first change
	After      func(ctx context.Context, o *batch.Client, ordered []follow.Member) error
}

// Order is the order for one machine.
type Order struct {
	operator.Work
	Needless string // says why the machine needs no order, unless Work replaces one that waits
}

// orderLimit is the time limit of a chore's order.
const orderLimit = time.Hour

// AgentdOrder returns an order that runs the agentd of the machine.
func AgentdOrder(args ...string) Order {
	return ShellOrder(`exec "$FLEET_AGENTD" "$@"`, args...)
}

func ShellOrder(script string, args ...string) Order {
	work := operator.Work{InTurn: true, TimeoutS: int64(orderLimit.Seconds())}
	for _, word := range append([]string{"/bin/sh", "-c", script, "agentd"}, args...) {
		work.Argv = append(work.Argv, wire.Exact(word))
	}
	return Order{Work: work}
}

func IsNewAgent(agent wire.MachineAgent) bool {
	return slices.Contains(agent.Answers, wire.FeatureBatches)
}

func RequireNewAgent(agent wire.MachineAgent) error {
	if IsNewAgent(agent) {
		return nil
	}
	return fault.New(fault.Refused, "agent_too_old", "SSH does not reach the machine, and its agent is too old to do this as an order").
		WithHint("create a bundle with fleet artifact bundle, then run it on the machine")
}

// choreRun is one command with --or-order.
type choreRun struct {
	Chore
	opts    *Options
	orderer *batch.Client
	call    *command.Call
	sel     *fanout.Selection
	rows    map[string]wire.Machine // by ID
	// awaitsAlone has the machines for which an order waits that runs alone, as that of an update does.
	awaitsAlone map[string]bool
	window      operator.Work // holds only the expiry time
}

// Run does the chore on the machines that the command line selects.
func (o *Options) Run(ctx context.Context, e *env.Env, ch Chore) (err error) {
	r := &choreRun{Chore: ch, opts: o, call: e.Call}
	r.Spec.Previews = true
	if r.sel = ch.Machines; r.sel == nil {
		if r.sel, err = r.Spec.Parse(r.call); err != nil {
			return err
		}
	}
	if err := o.window.Apply(&r.window, time.Now()); err != nil {
		return err
	}
	if r.orderer, err = batch.Open(e.Call, reach.OverLinks(), o.SignKey); err != nil {
		return err
	}
	defer r.orderer.Close()
	machines, err := r.sel.Machines(ctx, r.call, r.findMachine)
	if err != nil {
		return err
	}
	if len(machines) == 0 && !r.MayBeEmpty {
		return fault.New(fault.NotFound, wire.CodeNotFound, "the selector matches no machine").WithHint("fleet ls lists the machines")
	}
	if r.rows, err = r.orderer.Client.Resolve(ctx, fanout.IDs(machines)); err != nil {
		return err
	}
	if r.Load != nil {
		if err := r.Load(AgentsOf(r.rows)); err != nil {
			return err
		}
	}
	if err := r.findWaiting(ctx); err != nil {
		return err
	}
	if r.sel.DryRun {
		return r.sel.Each(ctx, r.call, machines, r.wouldDo, nil)
	}
	if r.Confirm != nil {
		if err := r.Confirm(ctx, machines); err != nil {
			return err
		}
	}
	if len(machines) == 0 {
		return nil
	}
	return r.carryOut(ctx, machines)
}

func (r *choreRun) findMachine(ctx context.Context, c *command.Call, word string) (fanout.Machine, error) {
	m, err := r.orderer.FindMachine(ctx, c, word)
	if err == nil && r.Spec.Destructive && word != m.Name && word != m.ID {
		err = fault.New(fault.NotFound, wire.CodeNotFound, "no machine %q; this command does not accept an abbreviated name", word)
	}
	return m, err
}

// findWaiting fills awaitsAlone, if a machine seems to need no order and has orders that wait.
func (r *choreRun) findWaiting(ctx context.Context) error {
	r.awaitsAlone = map[string]bool{}
	for _, m := range r.rows {
		if order, _ := r.AsOrder(m.Agent); order.Needless == "" || m.Orders.Waiting == 0 {
			continue
		}
		return r.orderer.Client.EachOrder(ctx, wire.OrderFilter{State: wire.OrderWaiting}, func(o wire.OrderRecord, _ int) error {
			if _, selected := r.rows[o.Machine]; selected && o.Alone {
				r.awaitsAlone[o.Machine] = true
			}
			return nil
		})
	}
	return nil
}

// orderFor returns the order for a machine. A machine that has the wanted version still needs one if an earlier update
// may be waiting, because that update would take it to another version.
func (r *choreRun) orderFor(id string) (Order, error) {
	m := r.rows[id]
	order, err := r.AsOrder(m.Agent)
	if err != nil && m.Presence == wire.Never {
		return order, fault.New(fault.Refused, "never_checked", "the machine has never checked in, so fleet does not know its agent").
			WithHint("fleet wait %s --for present", command.Quote(m.Name))
	}
	if order.Replaces != "" && r.awaitsAlone[id] {
		order.Needless = ""
	}
	return order, err
}

func (r *choreRun) wouldDo(_ context.Context, o *fanout.One) (fanout.Outcome, error) {
	words := "would " + r.Spec.Does
	var changes []wire.FieldChange
	if r.Preview != nil {
		words, changes = r.Preview(o.Machine)
	}
	order, err := r.orderFor(o.ID)
	switch {
	case err != nil && o.Link == nil:
		return fanout.Outcome{}, err
	case err != nil:
		words += ", only if SSH works"
	case order.Needless != "":
	case o.Link != nil:
		words += ", over SSH or else as an order"
	default:
		words += ", as an order"
	}
	outcome := fanout.InWords(o, words)
	outcome.Changes = changes
	return outcome, nil
}

func (r *choreRun) carryOut(ctx context.Context, machines []fanout.Machine) error {
	first := sshPart{call: r.call, do: r.OverSSH, canary: r.opts.canary, pace: r.sel.Pace}
	members, unreached := first.run(ctx, r.presentFirst(machines))
	if ctx.Err() != nil {
		return ctx.Err()
	}
	jobs, others := r.jobs(unreached)
	members = append(members, others...)
	batch := ""
	var ordered []follow.Member
	if len(jobs) > 0 {
		batch = wire.NewOrderID()
		ordered = r.submit(ctx, batch, jobs, first.failed)
	}
	if ctx.Err() != nil {
		return follow.Interrupted("batch", batch)
	}
	members = append(members, ordered...)
	slices.SortStableFunc(members, func(a, b follow.Member) int { return nameset.Compare(a.Name, b.Name) })
	err := r.orderer.Follow(ctx, batch, members, r.sel.Many(), false)
	if r.After != nil && ctx.Err() == nil {
		err = cmp.Or(err, r.After(ctx, r.orderer, ordered))
	}
	return err
}

// presentFirst keeps the machines that are away from holding the places of the canaries while SSH times out.
func (r *choreRun) presentFirst(machines []fanout.Machine) []fanout.Machine {
	var present, away []fanout.Machine
	for _, m := range machines {
		if r.rows[m.ID].Presence == wire.Present {
			present = append(present, m)
		} else {
			away = append(away, m)
		}
	}
	return append(present, away...)
}

// jobs returns one job for each different order. "others" has the machines that get no order.
func (r *choreRun) jobs(machines []fanout.Machine) (jobs []batch.Job, others []follow.Member) {
	causes := fanout.CausesOn(r.call)
	defer causes.Flush()
	for _, m := range machines {
		order, err := r.orderFor(m.ID)
		if err != nil || order.Needless != "" {
			others = append(others, follow.Direct(r.call, causes, m, fanout.Outcome{Words: order.Needless}, err))
			continue
		}
		work := order.Work
		if work.Life == 0 || r.opts.window.ExpiresSet {
			work.Life, work.Until = r.window.Life, r.window.Until
		}
		i := slices.IndexFunc(jobs, func(j batch.Job) bool { return reflect.DeepEqual(j.Work, work) })
		if i < 0 {
			i = len(jobs)
			jobs = append(jobs, batch.Job{Work: work, Values: batch.Values{Input: r.input}})
		}
		m.Link = nil // SSH has just failed, so nothing waits for it again
		jobs[i].Machines = append(jobs[i].Machines, m)
	}
	return jobs, others
}

// submit returns the machines of the jobs. If the batch cannot be submitted, they have failed. The failures over SSH
// count for --max-failed.
func (r *choreRun) submit(ctx context.Context, id string, jobs []batch.Job, failed int) []follow.Member {
	pacing := wire.Pacing{Canary: r.opts.canary}
	if r.sel.ParallelGiven {
		pacing.Parallel = r.sel.Parallel
	}
	if r.sel.MaxFailed > 0 {
		pacing.MaxFailed = r.sel.MaxFailed - failed
	}
	for i := range jobs {
		jobs[i].FirstOrder = id
	}
	members, err := r.orderer.Submit(ctx, batch.Request{Batch: id, Pacing: pacing, Needs: "--or-order", Jobs: jobs})
	if err == nil || ctx.Err() != nil {
		return members
	}
	if !r.call.WantsJSON() {
		follow.NoteFailure(r.call, "fleet", err)
	}
	for _, job := range jobs {
		for _, m := range job.Machines {
			members = append(members, follow.Member{Machine: m, Err: follow.Named(err)})
		}
	}
	return members
}

func AgentsOf(rows map[string]wire.Machine) map[string]wire.MachineAgent {
	agents := make(map[string]wire.MachineAgent, len(rows))
	for id, m := range rows {
		agents[id] = m.Agent
	}
	return agents
}
