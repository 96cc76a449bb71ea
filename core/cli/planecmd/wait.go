package planecmd

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"fleet.example/fleet/core/cli/ask"
	"fleet.example/fleet/core/cli/reach"
	"fleet.example/fleet/core/cli/view"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/planeclient"
	"fleet.example/fleet/core/wire"
)

func waitCommand() *command.Command {
	spec := fanout.Spec{Does: "wait for it", Cheap: true}
	return &command.Command{Name: "wait", Args: "MACHINE|SELECTOR", Summary: "wait until a machine reaches a state", Max: 1,
		Help: `A machine is ready if it is present, its agent runs, and nothing blocks work. Selectors are
evaluated once, at the start. If --timeout ends first, the exit code is 8.

With --for ready, fleet asks a blocked machine to run its probes again, if you manage that machine.
After a restart or an update, only the new agent's probes count.`,
		Flags: append(append(command.JSONFlags(true),
			command.String(nil, "for", wire.Present, "`STATE`: present, ready, stopped or absent"),
			command.Duration(nil, "timeout", 0, "give up after `D`; 0 means no limit")), spec.Flags()...),
		Run: func(ctx context.Context, c *command.Call) error {
			test, ok := WaitTests[c.String("for")]
			if !ok {
				return fault.Usagef("--for must be one of present, ready, stopped, absent, not %q", c.String("for"))
			}
			sel, err := spec.Parse(c)
			if err != nil {
				return err
			}
			return ask.OnPlane(c, func(p *planeclient.Client) error {
				machines, err := sel.Machines(ctx, c, ask.FindAtPlane(p))
				if err != nil {
					return err
				}
				fetch, asking := p.Machine, make(chan struct{}, maxAsking)
				if len(machines) > 1 {
					fetch = newRows(p, sel.Selector(), machines).row
				}
				return sel.Each(ctx, c, machines, func(ctx context.Context, o *fanout.One) (fanout.Outcome, error) {
					if c.String("for") == wire.Ready {
						return waitFor(ctx, o, test, probeIfBlocked(p, fetch, asking))
					}
					return waitFor(ctx, o, test, fetch)
				}, nil)
			})
		}}
}

var WaitTests = map[string]func(wire.Machine) bool{
	"present": func(m wire.Machine) bool { return m.Presence == wire.Present },
	"absent":  func(m wire.Machine) bool { return m.Presence == wire.Absent },
	"stopped": func(m wire.Machine) bool { return m.Lifecycle.State == wire.LifecycleStopped },
	"ready": func(m wire.Machine) bool {
		return m.Presence == wire.Present && m.Lifecycle.State == wire.LifecycleRunning && m.Readiness.State == wire.Ready
	},
}

func waitFor(ctx context.Context, o *fanout.One, test func(wire.Machine) bool, fetch func(context.Context, string) (wire.Machine, error)) (fanout.Outcome, error) {
	m, err := fetch(ctx, o.ID)
	if err == nil {
		m, err = ask.Until(ctx, m, test, o.String("for"), o.Span("timeout"), func(ctx context.Context) (wire.Machine, error) { return fetch(ctx, m.ID) })
	}
	if err != nil {
		return fanout.Outcome{}, err
	}
	m.Schema = wire.SchemaMachine
	words := fmt.Sprintf("%s  %s  %s", m.Presence, m.Lifecycle.State, m.Readiness.State)
	return fanout.Outcome{Document: m, Words: words, Show: func(c *command.Call) error {
		_, err := c.Stdout.Printf("%s  %s\n", view.MachineName(m.Name, m.ID), words)
		return err
	}}, nil
}

// maxAsking limits the number of concurrent probe requests from fleet wait.
const maxAsking = 16

// probeIfBlocked wraps fetch() for one machine. The first time that the machine is found blocked, the wrapper
// asks it to rerun its probes. If the plane refuses this request, the error is ignored: fleet wait must work
// with read-only access, and a blocked machine reruns its probes anyway.
func probeIfBlocked(p *planeclient.Client, fetch func(context.Context, string) (wire.Machine, error), asking chan struct{}) func(context.Context, string) (wire.Machine, error) {
	asked := false
	return func(ctx context.Context, id string) (wire.Machine, error) {
		m, err := fetch(ctx, id)
		if err != nil || asked || m.Readiness.State != wire.Blocked || !slices.Contains(m.Agent.Answers, wire.RequestProbe) {
			return m, err
		}
		select {
		case asking <- struct{}{}:
			_, err := p.Ask(ctx, id, wire.RequestProbe)
			asked = !reach.Unreachable(err)
			<-asking
		case <-ctx.Done():
		}
		return m, nil
	}
}

// rows caches the records of the selected machines. It fetches them all in one request, so that waiting for a
// thousand machines costs the plane no more than waiting for one. Calls within one interval share the response.
type rows struct {
	plane    *planeclient.Client
	selector string
	ids      []string

	mu   sync.Mutex
	at   time.Time
	by   map[string]wire.Machine
	err  error // the error of the last request
	look time.Duration
}

func newRows(p *planeclient.Client, selector string, machines []fanout.Machine) *rows {
	r := &rows{plane: p, selector: selector, look: ask.FirstLook}
	for _, m := range machines {
		r.ids = append(r.ids, m.ID)
	}
	return r
}

// fetch returns the selected machines, keyed by ID.
func (r *rows) fetch(ctx context.Context) (map[string]wire.Machine, error) {
	by, err := r.plane.Resolve(ctx, r.ids)
	if f := fault.Of(err); f == nil || f.Code != wire.CodeNotFound {
		return by, err
	}
	// Older planes do not support Resolve, so list the machines instead. Filter only by label, because the
	// other selectors depend on machine state, which changes while fleet waits.
	list, err := r.plane.Machines(ctx, wire.MachineFilter{Selector: r.selector})
	by = make(map[string]wire.Machine, len(list.Machines))
	for _, m := range list.Machines {
		by[m.ID] = m
	}
	return by, err
}

func (r *rows) row(ctx context.Context, id string) (wire.Machine, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.at) >= r.look {
		if !r.at.IsZero() {
			r.look = min(r.look*3/2, ask.SlowLook)
		}
		by, err := r.fetch(ctx)
		if ctx.Err() != nil {
			return wire.Machine{}, ctx.Err()
		}
		r.at, r.err, r.by = time.Now(), err, by
	}
	if r.err != nil {
		return wire.Machine{}, r.err
	}
	if m, ok := r.by[id]; ok {
		return m, nil
	}
	return r.plane.Machine(ctx, id) // not in the list: the machine was deleted or its labels changed
}
