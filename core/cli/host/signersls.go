package host

import (
	"context"
	"encoding/json"
	"errors"
	"strings"

	"fleet.example/fleet/core/cli/view"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/wire"
)

func signersListCommand(b Build) *command.Command {
	return &command.Command{
		Name:    "ls",
		Args:    "MACHINE…|SELECTOR",
		Summary: "list the signers of machines",
		Max:     -1,
		Flags:   signersFlags(),
		Run:     withEnv(b, runSignersList),
	}
}

func runSignersList(ctx context.Context, e *env, c *command.Call) error {
	call := agentdCall{
		spec:    signersSpec,
		args:    []string{"signers", "ls", "--json"},
		outcome: signersOutcome,
		table:   func(done []fanout.Done) error { return printSigners(c, done, true) },
	}
	return call.run(ctx, e, c)
}

func signersOutcome(out []byte, err error, _ bool) (fanout.Outcome, error) {
	if err != nil {
		return fanout.Outcome{}, err
	}
	var list wire.Signers
	if err := json.Unmarshal(out, &list); err != nil || list.Schema != wire.SchemaSigners {
		return fanout.Outcome{}, errors.New("the machine did not send its signers")
	}
	what := fanout.Outcome{Document: list}
	what.Show = func(c *command.Call) error { return printSigners(c, []fanout.Done{{Outcome: what}}, false) }
	return what, nil
}

// printSigners prints a table with the signers of one or many machines. The document of each outcome
// must be a wire.Signers.
func printSigners(c *command.Call, done []fanout.Done, many bool) error {
	g := &view.Grid{Head: []string{"FINGERPRINT", "MAY SIGN", "COMMENT"}, Flex: []int{2}}
	if many {
		g.Head, g.Flex = append([]string{"NAME"}, g.Head...), []int{0, 3}
	}
	for _, d := range done {
		list, _ := d.Document.(wire.Signers)
		for _, s := range list.Signers {
			rights := "orders, plane"
			if s.OrdersOnly {
				rights = "orders"
			}
			row := view.Words(s.Fingerprint, rights, strings.TrimSpace(s.Comment))
			if many {
				row = append(view.Words(d.Label()), row...)
			}
			g.Add(row...)
		}
	}
	if len(g.Rows) == 0 {
		c.Notef("no signers")
		return nil
	}
	return g.Write(view.ScreenOf(c))
}
