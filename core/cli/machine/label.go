package machine

import (
	"context"
	"slices"
	"strings"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/workstation/ask"
	"fleet.example/fleet/core/workstation/fanout"
	"fleet.example/fleet/core/workstation/operator"
	"fleet.example/fleet/core/workstation/reach"
	"fleet.example/fleet/core/workstation/release/releasing"
)

var labelSpec = fanout.Spec{Does: "label", Trailing: isLabelChange}

func isLabelChange(arg string) bool {
	return strings.Contains(arg, "=") || arg != "-" && strings.HasSuffix(arg, "-")
}

func labelCommand(via reach.Reach) *command.Command {
	catchUp := new(releasing.CatchUp)
	return &command.Command{
		Name:    "label",
		Args:    "MACHINE…|SELECTOR K=V… K-…",
		Summary: "set labels with K=V, or remove them with K-",
		Help:    "With --all or a selector, omit MACHINE.\n\n" + releasing.CatchUpHelp,
		Flags:   slices.Concat(command.JSONFlags(true), catchUp.Flags(), labelSpec.Flags()),
		Max:     -1,
		Run:     func(ctx context.Context, c *command.Call) error { return runLabel(ctx, c, via, catchUp) },
	}
}

func runLabel(ctx context.Context, c *command.Call, via reach.Reach, catchUp *releasing.CatchUp) error {
	selection, err := labelSpec.Parse(c)
	if err != nil {
		return err
	}
	req, err := labelRequest(selection.Rest)
	if err != nil {
		return err
	}
	plane, client, err := ask.ConnectPlane(c)
	if err != nil {
		return err
	}
	defer client.Close()

	machines, err := selection.Machines(ctx, c, ask.FindAtPlane(client))
	if err != nil {
		return err
	}
	defer catchUp.Leave(ctx, c, via)
	return selection.Each(ctx, c, machines, func(ctx context.Context, one *fanout.One) (fanout.Outcome, error) {
		outcome, err := labelOne(ctx, plane, client, one, req)
		if err == nil {
			catchUp.Add(one.ID)
		}
		return outcome, err
	}, nil)
}

// labelRequest parses the arguments K=V and K-.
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
	if err := naming.CheckLabels(req.Set); err != nil {
		return req, fault.Usagef("%w", err)
	}
	return req, nil
}

func labelOne(ctx context.Context, plane *operator.Plane, client *planeclient.Client, one *fanout.One, req wire.LabelRequest) (fanout.Outcome, error) {
	m, err := client.Label(ctx, one.ID, req)
	if err != nil {
		return fanout.Outcome{}, err
	}
	if err := plane.NoteLabels(one.ID, req); err != nil {
		return fanout.Outcome{}, err
	}
	m.Schema = wire.SchemaMachine
	show := func(c *command.Call) error { return describeMachine(c.Stdout, m) }
	return fanout.Outcome{Document: m, Words: "labelled", Show: show}, nil
}
