package host

import (
	"cmp"
	"context"
	"reflect"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/cli/follow"
	"fleet.example/fleet/core/cli/reach"
	"fleet.example/fleet/core/cli/submit"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/workstation/fanout"
	"fleet.example/fleet/core/workstation/operator"
)

const orOrderHelp = `With --or-order, fleet first uses SSH where it works. It then leaves one batch of orders for the
other machines, and follows it as fleet run does. Each of the two parts has its own canaries. If
the first part fails, fleet submits nothing.`

// orOrderOptions holds --or-order and the flags that depend on it.
type orOrderOptions struct {
	on      bool
	canary  int
	window  windowOptions
	signKey string
}

func (o *orOrderOptions) flags() command.Flags {
	return command.Flags{command.Bool(&o.on, "or-order", "leave an order for machines that SSH does not reach")}.With(o.dependentFlags()...)
}

func (o *orOrderOptions) dependentFlags() command.Flags {
	return command.Flags{
		command.Int(&o.canary, "canary", 0, "with --or-order, start no other machine until `N` have succeeded"),
		o.window.expiresFlag(),
		signKeyFlag(&o.signKey),
	}
}

func (o *orOrderOptions) check(c *command.Call) error {
	if flag := c.FirstGiven(o.dependentFlags()); flag != "" && !o.on {
		return fault.Usagef("--%s needs --or-order", strings.TrimLeft(flag, "-"))
	}
	if o.canary < 0 {
		return fault.Usagef("--canary must be at least 0")
	}
	return nil
}

// chore is a change of the agent that fleet can make over SSH or as an order.
//
// A machine gets an order only if SSH has not changed it, or if the order does no harm when it repeats the change.
// A lost connection could break that, so overSSH must then return an error other than fault.Unreachable.
type chore struct {
	spec    fanout.Spec
	overSSH fanout.Do
	// asOrder returns the order for a machine with this agent.
	asOrder func(wire.MachineAgent) (choreOrder, error)
	input   []byte // the standard input of the orders

	// The other fields are optional.
	machines   *fanout.Selection                                 // replaces the machines of the command line
	mayBeEmpty bool                                              // it is no error if no machine is selected
	load       func(agents map[string]wire.MachineAgent) error   // runs before all other functions
	preview    func(fanout.Machine) (string, []wire.FieldChange) // says what a dry run would do
	confirm    func(context.Context, []fanout.Machine) error     // runs before the first change
	after      func(ctx context.Context, o *orderer, ordered []follow.Member) error
}

// choreOrder is the order for one machine.
type choreOrder struct {
	operator.Work
	needless string // says why the machine needs no order, unless Work replaces one that waits
}

// choreLimit is the time limit of a chore's order.
const choreLimit = time.Hour

// agentdOrder returns an order that runs the agentd of the machine.
func agentdOrder(args ...string) choreOrder {
	return shellOrder(`exec "$FLEET_AGENTD" "$@"`, args...)
}

func shellOrder(script string, args ...string) choreOrder {
	work := operator.Work{InTurn: true, TimeoutS: int64(choreLimit.Seconds())}
	for _, word := range append([]string{"/bin/sh", "-c", script, "agentd"}, args...) {
		work.Argv = append(work.Argv, wire.Exact(word))
	}
	return choreOrder{Work: work}
}

func isNewAgent(agent wire.MachineAgent) bool {
	return slices.Contains(agent.Answers, wire.FeatureBatches)
}

func requireNewAgent(agent wire.MachineAgent) error {
	if isNewAgent(agent) {
		return nil
	}
	return fault.New(fault.Refused, "agent_too_old", "SSH does not reach the machine, and its agent is too old to do this as an order").
		WithHint("create a bundle with fleet artifact bundle, then run it on the machine")
}

// choreRun is one command with --or-order.
type choreRun struct {
	chore
	opts    *orOrderOptions
	orderer *orderer
	call    *command.Call
	sel     *fanout.Selection
	rows    map[string]wire.Machine // by ID
	// awaitsAlone has the machines for which an order waits that runs alone, as that of an update does.
	awaitsAlone map[string]bool
	window      operator.Work // holds only the expiry time
}

// run does the chore on the machines that the command line selects.
func (o *orOrderOptions) run(ctx context.Context, e *env, ch chore) (err error) {
	r := &choreRun{chore: ch, opts: o, call: e.call}
	r.spec.Previews = true
	if r.sel = ch.machines; r.sel == nil {
		if r.sel, err = r.spec.Parse(r.call); err != nil {
			return err
		}
	}
	if err := o.window.apply(&r.window, time.Now()); err != nil {
		return err
	}
	if r.orderer, err = newOrderer(e, reach.OverLinks(), o.signKey); err != nil {
		return err
	}
	defer r.orderer.close()
	machines, err := r.sel.Machines(ctx, r.call, r.findMachine)
	if err != nil {
		return err
	}
	if len(machines) == 0 && !r.mayBeEmpty {
		return fault.New(fault.NotFound, wire.CodeNotFound, "the selector matches no machine").WithHint("fleet ls lists the machines")
	}
	if r.rows, err = r.orderer.Client.Resolve(ctx, idsOf(machines)); err != nil {
		return err
	}
	if r.load != nil {
		if err := r.load(agentsOf(r.rows)); err != nil {
			return err
		}
	}
	if err := r.findWaiting(ctx); err != nil {
		return err
	}
	if r.sel.DryRun {
		return r.sel.Each(ctx, r.call, machines, r.wouldDo, nil)
	}
	if r.confirm != nil {
		if err := r.confirm(ctx, machines); err != nil {
			return err
		}
	}
	if len(machines) == 0 {
		return nil
	}
	return r.carryOut(ctx, machines)
}

func (r *choreRun) findMachine(ctx context.Context, c *command.Call, word string) (fanout.Machine, error) {
	m, err := r.orderer.findMachine(ctx, c, word)
	if err == nil && r.spec.Destructive && word != m.Name && word != m.ID {
		err = fault.New(fault.NotFound, wire.CodeNotFound, "no machine %q; this command does not accept an abbreviated name", word)
	}
	return m, err
}

// findWaiting fills awaitsAlone, if a machine seems to need no order and has orders that wait.
func (r *choreRun) findWaiting(ctx context.Context) error {
	r.awaitsAlone = map[string]bool{}
	for _, m := range r.rows {
		if order, _ := r.asOrder(m.Agent); order.needless == "" || m.Orders.Waiting == 0 {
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
func (r *choreRun) orderFor(id string) (choreOrder, error) {
	m := r.rows[id]
	order, err := r.asOrder(m.Agent)
	if err != nil && m.Presence == wire.Never {
		return order, fault.New(fault.Refused, "never_checked", "the machine has never checked in, so fleet does not know its agent").
			WithHint("fleet wait %s --for present", command.Quote(m.Name))
	}
	if order.Replaces != "" && r.awaitsAlone[id] {
		order.needless = ""
	}
	return order, err
}

func (r *choreRun) wouldDo(_ context.Context, o *fanout.One) (fanout.Outcome, error) {
	words := "would " + r.spec.Does
	var changes []wire.FieldChange
	if r.preview != nil {
		words, changes = r.preview(o.Machine)
	}
	order, err := r.orderFor(o.ID)
	switch {
	case err != nil && o.Link == nil:
		return fanout.Outcome{}, err
	case err != nil:
		words += ", only if SSH works"
	case order.needless != "":
	case o.Link != nil:
		words += ", over SSH or else as an order"
	default:
		words += ", as an order"
	}
	outcome := wordsOutcome(o, words)
	outcome.Changes = changes
	return outcome, nil
}

func (r *choreRun) carryOut(ctx context.Context, machines []fanout.Machine) error {
	first := sshPart{call: r.call, do: r.overSSH, canary: r.opts.canary, pace: r.sel.Pace}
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
	err := r.orderer.follow(ctx, batch, members, r.sel.Many(), false)
	if r.after != nil && ctx.Err() == nil {
		err = cmp.Or(err, r.after(ctx, r.orderer, ordered))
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
func (r *choreRun) jobs(machines []fanout.Machine) (jobs []submit.Job, others []follow.Member) {
	causes := fanout.CausesOn(r.call)
	defer causes.Flush()
	for _, m := range machines {
		order, err := r.orderFor(m.ID)
		if err != nil || order.needless != "" {
			others = append(others, follow.Direct(r.call, causes, m, fanout.Outcome{Words: order.needless}, err))
			continue
		}
		work := order.Work
		if work.Life == 0 || r.opts.window.expiresSet {
			work.Life, work.Until = r.window.Life, r.window.Until
		}
		i := slices.IndexFunc(jobs, func(j submit.Job) bool { return reflect.DeepEqual(j.Work, work) })
		if i < 0 {
			i = len(jobs)
			jobs = append(jobs, submit.Job{Work: work, Values: submit.Values{Input: r.input}})
		}
		m.Link = nil // SSH has just failed, so nothing waits for it again
		jobs[i].Machines = append(jobs[i].Machines, m)
	}
	return jobs, others
}

// submit returns the machines of the jobs. If the batch cannot be submitted, they have failed. The failures over SSH
// count for --max-failed.
func (r *choreRun) submit(ctx context.Context, batch string, jobs []submit.Job, failed int) []follow.Member {
	pacing := wire.Pacing{Canary: r.opts.canary}
	if r.sel.ParallelGiven {
		pacing.Parallel = r.sel.Parallel
	}
	if r.sel.MaxFailed > 0 {
		pacing.MaxFailed = r.sel.MaxFailed - failed
	}
	for i := range jobs {
		jobs[i].Stem = batch
	}
	members, err := r.orderer.submitBatch(ctx, submit.Request{Batch: batch, Pacing: pacing, Needs: "--or-order", Jobs: jobs})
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
