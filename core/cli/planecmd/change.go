package planecmd

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"

	"fleet.example/fleet/core/cli/ask"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/planeclient"
	"fleet.example/fleet/core/wire"
)

// deleteSingly is the maximum number of machines to delete one by one. Larger selections are deleted in
// batches.
const deleteSingly = 100

func deleteCommand() *command.Command {
	spec := fanout.Spec{Does: "delete", Several: true, Destructive: true}
	return &command.Command{Name: "delete", Args: "MACHINE…|SELECTOR", Summary: "delete machines at the plane", Max: -1,
		Help: `The machine's credential stops working at once, and fleet removes its link on this
computer. With its next check, the agent learns that the machine is deleted, and stops
checking. The agent and its files stay on the machine until you run fleet uninstall HOST.

MACHINE must be an exact ID or name. --all and selectors require --yes. fleet deletes more
than 100 machines in groups of up to 256, unless --parallel or --max-failed is set.`,
		Flags: append(command.JSONFlags(true), spec.Flags()...),
		Run: func(ctx context.Context, c *command.Call) error {
			sel, err := spec.Parse(c)
			if err != nil {
				return err
			}
			p, client, err := operator.Connect(c)
			if err != nil {
				return err
			}
			defer client.Close()
			machines, err := sel.Machines(ctx, c, func(ctx context.Context, _ *command.Call, word string) (fanout.Machine, error) {
				m, err := fanout.AtPlane(ctx, client, word, true)
				if err != nil && !c.Bool("dry-run") {
					err = errors.Join(err, forgetDeleted(ctx, p, err))
				}
				return fanout.Machine{ID: m.ID, Name: m.Name}, err
			})
			if err != nil {
				return err
			}
			links, _ := linksByMachine(c) // the links only improve the uninstall hint, so ignore errors
			remove := client.Delete
			if len(machines) > deleteSingly && !c.Given("parallel") && c.Int("max-failed") == 0 {
				remove = client.Deleter().Delete
				sel.Parallel = 2 * wire.MaxDeletions // fill the next batch while the current one is being sent
			}
			var deleted sync.Map
			err = sel.Each(ctx, c, machines, func(ctx context.Context, o *fanout.One) (fanout.Outcome, error) {
				if _, err := remove(ctx, o.ID); err != nil {
					return fanout.Outcome{}, err
				}
				deleted.Store(o.ID, true)
				return fanout.Outcome{Words: "deleted", Show: func(c *command.Call) error {
					_, err := c.Stdout.Printf("%s  %s  deleted\n", o.ID, o.Name)
					return err
				}}, nil
			}, nil)
			machines = slices.DeleteFunc(machines, func(m fanout.Machine) bool { _, ok := deleted.Load(m.ID); return !ok })
			unlinkErr := unlinkDeleted(ctx, p, machines)
			if !c.WantsJSON() {
				for _, m := range machines {
					c.Notef("the agent is still on %s; to remove it, %s", m.Label(), howToUninstall([]operator.Link{links[m.ID]}, m.ID))
				}
			}
			return cmp.Or(unlinkErr, err)
		}}
}

// unlinkDeleted removes the local SSH links of deleted machines in one write, even if ctx is canceled. Links
// that remain because fleet was killed are harmless: the same happens when somebody else deletes a machine.
func unlinkDeleted(ctx context.Context, p *operator.Plane, machines []fanout.Machine) error {
	if len(machines) == 0 {
		return nil
	}
	ids := make([]string, len(machines))
	for i, m := range machines {
		ids[i] = m.ID
	}
	if err := p.RemoveLinks(ctx, ids); err != nil {
		return fault.New(fault.Failure, fault.CodeFailure, "cannot remove the links of the deleted machines: %w", err).
			WithHint("remove each link with a command such as: fleet host unlink %s", ids[0])
	}
	return nil
}

// howToUninstall returns instructions for removing the agent from a deleted machine.
func howToUninstall(links []operator.Link, machine string) string {
	for _, l := range links {
		if l.Machine == machine {
			return "run: " + command.Quote(l.UninstallAtHost()...)
		}
	}
	return "run fleet uninstall ACCOUNT@HOST, or agentd uninstall on the machine"
}

// forgetDeleted removes a machine's link if err reports that the machine has already been deleted.
func forgetDeleted(ctx context.Context, p *operator.Plane, err error) error {
	var gone *planeclient.DeletedError
	if !errors.As(err, &gone) {
		return nil
	}
	_, err = p.RemoveLink(ctx, gone.Deleted.Machine)
	return err
}

func renameCommand() *command.Command {
	return &command.Command{Name: "rename", Args: "MACHINE NAME", Summary: "rename a machine", Min: 2, Max: 2,
		Help:  "The new name overrides the default name, which is the machine's host name. Names need not be unique. If another machine has the same name, fleet says so, and you must then use the machine ID in commands.",
		Flags: command.JSONFlags(false), Run: func(ctx context.Context, c *command.Call) error {
			if err := fanout.CheckWord(c.Arg(0)); err != nil {
				return err
			}
			if err := wire.CheckName(c.Arg(1)); err != nil {
				return fault.Usagef("%q: %s", c.Arg(1), err)
			}
			p, client, err := operator.Connect(c)
			if err != nil {
				return err
			}
			defer client.Close()
			m, err := fanout.AtPlane(ctx, client, c.Arg(0), false)
			if err != nil {
				return err
			}
			if m, err = ask.Rename(ctx, p, client, m.ID, c.Arg(1)); err != nil {
				return err
			}
			for _, other := range ask.Namesakes(ctx, client, ask.KnownLinks(p), m.ID, m.Name) {
				c.Notef("fleet: %s", other.Advice())
			}
			if c.WantsJSON() {
				m.Schema = wire.SchemaMachine
				return c.Print(m)
			}
			return describe(c.Stdout, m)
		}}
}

func labelCommand() *command.Command {
	spec := fanout.Spec{Does: "label", Trailing: true}
	return &command.Command{Name: "label", Args: "MACHINE|SELECTOR K=V… K-…", Summary: "set labels with K=V, or remove them with K-", Max: -1,
		Help:  "With --all or a selector, omit MACHINE.",
		Flags: append(command.JSONFlags(true), spec.Flags()...), Run: func(ctx context.Context, c *command.Call) error {
			sel, err := spec.Parse(c)
			if err != nil {
				return err
			}
			req, err := labelRequest(sel.Rest)
			if err != nil {
				return err
			}
			return ask.OnPlane(c, func(client *planeclient.Client) error {
				machines, err := sel.Machines(ctx, c, ask.FindAtPlane(client))
				if err != nil {
					return err
				}
				return sel.Each(ctx, c, machines, func(ctx context.Context, o *fanout.One) (fanout.Outcome, error) {
					m, err := client.Label(ctx, o.ID, req)
					if err != nil {
						return fanout.Outcome{}, err
					}
					m.Schema = wire.SchemaMachine
					return fanout.Outcome{Document: m, Words: "labelled", Show: func(c *command.Call) error { return describe(c.Stdout, m) }}, nil
				}, nil)
			})
		}}
}

func labelRequest(args []string) (wire.LabelRequest, error) {
	req := wire.LabelRequest{Set: map[string]string{}}
	if len(args) == 0 {
		return req, fault.Usagef("a label is missing: KEY=VALUE sets a label, KEY- removes it")
	}
	for _, a := range args {
		k, v, set := strings.Cut(a, "=")
		switch {
		case set && wire.CheckName(k) == nil && wire.CheckLabelValue(v) == nil:
			req.Set[k] = v
		case !set && strings.HasSuffix(a, "-") && wire.CheckName(strings.TrimSuffix(a, "-")) == nil:
			req.Remove = append(req.Remove, strings.TrimSuffix(a, "-"))
		default:
			return req, fault.Usagef("label %q is neither KEY=VALUE nor KEY-", a)
		}
	}
	return req, nil
}
