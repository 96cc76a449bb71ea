package host

import (
	"strings"

	"fleet.example/fleet/core/cli/view"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/wire"
)

// SignersSpec tells package fanout how the commands of fleet signers select machines.
var SignersSpec = fanout.Spec{Does: "read or change its signers", Several: true, Linked: true}

func signersCommand() *command.Command {
	flags := func(more ...command.Flag) command.Flags {
		return append(append(command.JSONFlags(true), more...), SignersSpec.Flags()...)
	}
	return &command.Command{Name: "signers", Summary: "manage the SSH keys that may sign orders for machines",
		Help: `A machine runs an order only if one of its signers signed it. A signer can also sign a new URL
or root certificate of the plane (fleet rotate url, fleet rotate ca), unless it was added with
--orders-only. The plane cannot change the signers, so these commands connect over SSH.`,
		Sub: []*command.Command{
			{Name: "ls", Args: "MACHINE…|SELECTOR", Summary: "list the signers of machines", Max: -1, Flags: flags()},
			{Name: "add", Args: "MACHINE…|SELECTOR", Summary: "add your login key, or the keys in a file", Max: -1,
				Flags: flags(command.String(nil, "key", "", "public keys in `FILE`, one per line, or - for standard input"),
					command.Bool(nil, "orders-only", "let the keys sign orders, but not a new URL or root certificate of the plane")),
				Help: "Use --orders-only for the key of a script or a CI system."},
			{Name: "rm", Args: "MACHINE…|SELECTOR --key FINGERPRINT", Summary: "remove a signer from machines", Max: -1,
				Flags: flags(command.Strings(nil, "key", "`FINGERPRINT` of the key, SHA256:…; may be given more than once")),
				Help:  "Orders that the key signed are refused from now on, including those that are already waiting."},
		}}
}

// PrintSigners prints a table with the signers of one or many machines. The document of each outcome
// must be a wire.Signers.
func PrintSigners(c *command.Call, done []fanout.Done, many bool) error {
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
