package machine

import (
	"context"
	"maps"
	"slices"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/wire"
)

// printInventory prints the machines as an inventory for Ansible, in its INI format. Each label becomes a group.
// Facts do not, because a machine could then put itself into a group that gets secrets.
func printInventory(ctx context.Context, c *command.Call, source machineSource) error {
	list, err := source.all(ctx)
	if err != nil {
		return err
	}
	return writeInventory(c, list.Machines)
}

func writeInventory(c *command.Call, machines []wire.Machine) error {
	// A machine chooses its own first name. With the name of a group or of Ansible's own computer, it would get their plays.
	taken := map[string]bool{"all": true, "ungrouped": true, "localhost": true}
	namesakes := map[string]int{}
	for _, m := range machines {
		namesakes[m.Name]++
		for key, value := range m.Labels {
			taken[groupName(key, value)] = true
		}
	}
	w, flush := c.Stdout.Buffered()
	groups := map[string][]string{}
	for _, m := range machines {
		if !wire.IsMachineID(m.ID) { // any other text could set variables in the inventory
			continue
		}
		host := m.Name
		if wire.CheckName(host) != nil || namesakes[host] > 1 || taken[host] {
			host = m.ID
		}
		w.Printf("%s ansible_host=%s\n", host, m.ID)
		for key, value := range m.Labels {
			group := groupName(key, value)
			groups[group] = append(groups[group], host)
		}
	}
	for _, group := range slices.Sorted(maps.Keys(groups)) {
		w.Printf("\n[%s]\n", group)
		for _, host := range slices.Compact(groups[group]) {
			w.Printf("%s\n", host)
		}
	}
	return flush()
}

// groupName returns the name of the group for a label, such as env_prod. Ansible allows only letters, digits and
// underscores, and no digit at the start.
func groupName(key, value string) string {
	name := strings.Map(func(c rune) rune {
		if c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9' {
			return c
		}
		return '_'
	}, key+"_"+value)
	if name[0] >= '0' && name[0] <= '9' {
		return "_" + name
	}
	return name
}
