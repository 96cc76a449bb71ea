package fanout

import (
	"slices"
	"strconv"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/lookup"
)

const (
	orOrderFlag = "or-order"
	orOrder     = "add --" + orOrderFlag
)

// withoutSSHHints maps command names to hints on how to do the same without SSH access. withoutSSHHint adds exec and logs.
var withoutSSHHints = map[string]string{
	"cp":          "fleet run sends and fetches files; see fleet help files",
	"update":      orOrder,
	"rollback":    orOrder,
	"restart":     orOrder,
	"uninstall":   orOrder,
	"signers add": orOrder,
	"signers rm":  orOrder,
	"proxy set":   orOrder,
	"start":       "run agentd start on the machine",
	"stop":        "run agentd stop on the machine",
}

// NoSSHDestinationError returns the error that command c reports when a machine has no link.
func NoSSHDestinationError(c *factory.Call, m lookup.Machine) error {
	name := command.Quote(m.DisplayName())
	hint := "fleet host link " + name + " HOST"
	if c.FullCommandName() == "proxy show" && c.Factory.MayRunAnyCommand() { // a machine behind a proxy often has no SSH at all
		hint = "to show the proxy without SSH: " + command.Quote("fleet", "run", m.DisplayName(), "--", "sh", "-c", `"$FLEET_AGENTD" proxy show`)
	}

	p, err := c.Factory.Plane()
	if err == nil && p.Membership().LinkAwaitsApproval(m.ID) {
		hint = "the team's link runs a program on this workstation; to review and confirm it, run: fleet team allow " + name
	} else if err == nil && p.Team() != nil && !p.Membership().SyncsThroughDepot() {
		hint = phrase.GitPullHint + "\n" + hint
	}

	if instead := withoutSSHHint(c.Call, m.DisplayName()); instead != "" {
		hint += "\nwithout SSH: " + instead
		if instead == orOrder && slices.Equal(c.Args, []string{m.DisplayName()}) { // the summary has the line for several machines
			hint += ": " + c.RerunCommand(command.WithFlag(orOrderFlag))
		}
	}

	f := fault.New(fault.NotFound, codeNoDestination, "no SSH destination is known for %s", m.DisplayName()).WithHint("%s", hint)
	if err == nil && m.Unjoined {
		return lookup.WithReplacedMachineHint(p, m.Name, f)
	}

	return f
}

const codeNoDestination = "no_destination"

// withoutSSHHint returns what does the work of command c on a set of machines without a link, or "".
func withoutSSHHint(c *command.Call, set string) string {
	switch c.FullCommandName() {
	case "exec":
		return c.RerunCommand(ReplaceMachineSelection(set), command.WithoutFlags("reachable"), AsFleetRun())
	case "logs":
		return c.RerunCommand(ReplaceMachineSelection(set), command.WithoutFlags("reachable", "or-depot", "via-depot"), AsLogRequest(c))
	}
	return withoutSSHHints[c.FullCommandName()]
}

// AsLogRequest turns the fleet logs command c into one that waits for the machine to upload its log.
func AsLogRequest(c *command.Call) command.RerunChange {
	unsupported := []string{"f"}
	for _, flag := range c.TypedFlags() {
		if lines, _ := strconv.Atoi(flag.Value); flag.Name == "n" && (lines < 1 || lines > wire.MaxLogLines) {
			unsupported = append(unsupported, "n")
		}
	}
	return command.CombineChanges(command.WithoutUnsupportedFlags(unsupported...), command.WithFlag("request"), command.WithFlag("wait"))
}

// AsFleetRun turns fleet exec or fleet cp into fleet run. All flags carry over, except those that are named here.
func AsFleetRun() command.RerunChange {
	return command.CombineChanges(
		command.WithCommandName("run"),
		command.WithoutFlags("or-depot", "via-depot", "detach-key"), // an order needs no connection
		command.WithoutUnsupportedFlags("t", "forward-agent", "name", "reachable"),
	)
}

// FleetRunHint returns the fleet run command that does the work of command c on these machines, or else where to read
// about it.
func FleetRunHint(c *command.Call, labels []string) string {
	instead := withoutSSHHint(c, strings.Join(nameset.FoldIntoRanges(labels), ","))
	isCommand := strings.HasPrefix(instead, "fleet ") || strings.HasPrefix(instead, command.SameCommandPhrase)
	if !isCommand || len(instead) > maxRepeatBytes {
		return "see fleet help run"
	}
	return instead
}
