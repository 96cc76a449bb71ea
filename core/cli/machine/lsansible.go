package machine

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/lookup"
)

// printAnsibleInventory prints the machines as an inventory for Ansible, in its INI format. Each label becomes a group.
// Facts do not, because a machine could then put itself into a group that gets secrets.
func printAnsibleInventory(ctx context.Context, c *command.Call, p *localstate.Plane, source machineSource) error {
	var selector string
	if filtered, is := source.(filteredMachines); is && p.Team().Mode().HasChain() {
		selector = filtered.filter.LabelSelector
		filtered.filter.LabelSelector = ""
		source = filtered
	}

	matches, err := lookup.NewLabelMatcher(selector)
	if err != nil {
		return fault.Usagef("%w", err)
	}

	list, err := source.all(ctx)
	if err != nil {
		return err
	}

	if p.Team().Mode().HasChain() {
		if err := useSignedNamesAndLabels(c, p, list.Machines); err != nil {
			return err
		}
	}

	return writeInventory(c, slices.DeleteFunc(list.Machines, func(m wire.Machine) bool { return !matches(m.Labels) }))
}

// useSignedNamesAndLabels gives the machines the names and labels of their entries, so that the plane chooses no play (R48). As for
// a selector, a machine without any signed label keeps those of the plane.
func useSignedNamesAndLabels(c *command.Call, p *localstate.Plane, machines []wire.Machine) error {
	var disputed, unsigned []string
	for i := range machines {
		m := &machines[i]
		entry, err := p.TeamEntries().Get(m.ID)
		if err != nil {
			return err
		}

		m.Name = cmp.Or(entry.Name, m.Name)
		isNameless := entry.ID != "" && entry.Name == ""
		unconfirmed := entry.HasSelfChosenName() || isNameless
		if unconfirmed || p.TeamEntries().CheckNameIsFree(m.ID, m.Name) != nil {
			m.Name = m.ID
		}

		switch signed := entry.LabelsForPlane(); {
		case maps.Equal(signed, m.Labels):
		case len(signed) == 0:
			unsigned = append(unsigned, phrase.MachineNameOrID(m.Name, m.ID))
		default:
			disputed = append(disputed, phrase.MachineNameOrID(m.Name, m.ID))
			m.Labels = signed
		}
	}

	if len(disputed) > 0 {
		c.Notef("fleet: using the team's signed labels for %s, which differ from those at the plane; see fleet team status", phrase.JoinNamesTruncated(disputed))
	}
	if len(unsigned) > 0 {
		c.Notef("fleet: using the plane's labels for %s, because the team has not signed any; fleet label signs them", phrase.JoinNamesTruncated(unsigned))
	}

	return nil
}

func writeInventory(c *command.Call, machines []wire.Machine) error {
	// A machine chooses its own first name. With the name of a group or of Ansible's own computer, it would get their plays.
	taken := map[string]bool{"all": true, "ungrouped": true, "localhost": true}
	namesakes := map[string]int{}
	for _, m := range machines {
		namesakes[m.Name]++
		for _, group := range ansibleGroupsOf(m) {
			// A group often has the name of its only server. That machine gets the group's plays anyway.
			taken[group] = taken[group] || group != m.Name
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
		for _, group := range ansibleGroupsOf(m) {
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

// ansibleGroupsOf returns a group for each label. The label group.NAME=yes comes from an inventory, so it also gives the
// group NAME.
func ansibleGroupsOf(m wire.Machine) (groups []string) {
	for key, value := range m.Labels {
		groups = append(groups, ansibleGroupName(key, value))
		name, isGroup := strings.CutPrefix(key, "group.")
		isBuiltIn := slices.Contains([]string{"", "all", "ungrouped", "localhost"}, name)
		isMember := isGroup && value == "yes"
		if isMember && !isBuiltIn && wire.CheckName(key) == nil {
			groups = append(groups, name)
		}
	}
	return groups
}

// ansibleGroupName returns the name of the group for a label, such as env_prod. Ansible allows only letters, digits and
// underscores, and no digit at the start.
func ansibleGroupName(key, value string) string {
	name := strings.Map(func(c rune) rune {
		letter := (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z')
		digit := c >= '0' && c <= '9'
		if letter || digit {
			return c
		}
		return '_'
	}, key+"_"+value)
	if name[0] >= '0' && name[0] <= '9' {
		return "_" + name
	}

	return name
}
