package team

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/teamdir"
)

// A machine's name can decide which releases and secrets it gets. So names must be unique in a team, and a name that
// came from the machine or the plane is marked as unconfirmed until a user confirms it (R48).

// proposeName proposes a name for an entry that has none. The name in the link came from the plane, so it is normally
// marked as unconfirmed, unless it matches the SSH host that the user typed.
func (d *draft) proposeName(m *teamdir.Machine, link localstate.Link, audienceKey localstate.AudienceKeyRecord) {
	v := d.plane.Team()
	switch {
	case m.Name != "": // the entry keeps its name
	case teamdir.IsQuarantined(m.Labels): // the name that this workstation remembers came from a stolen key
	case audienceKey.MachineName != "": // the user has named the machine when admitting it
		d.userChosenNames[m.ID] = audienceKey.MachineName
	case v.Settings == nil: // the team is being created, so trust the names that its founder already uses
		d.userChosenNames[m.ID] = link.MachineName
	case isNameOfHost(link.MachineName, link.Host): // the name comes from the SSH host that the user typed
		d.userChosenNames[m.ID] = link.MachineName
	default: // the machine may have chosen the name
		d.unconfirmedNames[m.ID] = link.MachineName
	}
}

// isNameOfHost reports whether "name" is the host in an SSH destination, or the first label of that host. For example,
// both "web" and "web.example.org" match root@web.example.org.
func isNameOfHost(name, destination string) bool {
	host := strings.TrimPrefix(destination, "ssh://")
	host = host[strings.LastIndex(host, "@")+1:]
	host, _, _ = strings.Cut(host, ":")
	first, _, _ := strings.Cut(host, ".")
	_, notAddress := netip.ParseAddr(host)
	isShortName := name == first && notAddress != nil
	return name == host || isShortName
}

// applyProposedNames writes the proposed names into the entries. Names must be unique, so if another machine already uses a
// proposed name, the entry is left without a name, and the user is told to choose one.
func (d *draft) applyProposedNames() {
	d.dropContestedNames()
	holders := map[string]string{}
	for id, m := range d.machinesByID {
		name, isOffered := d.userChosenNames[id]
		keepsName := !isOffered || name == m.Name
		if keepsName && !m.Deleted {
			holders[m.Name] = id
		}
	}

	for _, id := range slices.Sorted(maps.Keys(d.userChosenNames)) {
		m := d.machinesByID[id]
		delete(d.unconfirmedNames, id)
		isNamed := d.trySetName(m, d.userChosenNames[id], holders)
		hadOwnName := m.Labels[naming.UnconfirmedLabel] == naming.UnconfirmedNameValue
		if isNamed && hadOwnName && d.nameJustConfirmed[id] {
			applyLabelChange(m, localstate.TeamChange{NameOrLabelKey: naming.UnconfirmedLabel})
		}
	}

	var unconfirmed []string
	for _, id := range slices.Sorted(maps.Keys(d.unconfirmedNames)) {
		m := d.machinesByID[id]
		// naming.UnconfirmedLabel marks either a whole machine or only its name as unconfirmed. Do not overwrite the
		// first kind with the second, or a user who confirms the name would unknowingly confirm the machine too.
		_, isUnconfirmed := m.Labels[naming.UnconfirmedLabel]
		if !isUnconfirmed && d.trySetName(m, d.unconfirmedNames[id], holders) {
			applyLabelChange(m, localstate.TeamChange{NameOrLabelKey: naming.UnconfirmedLabel, Value: naming.UnconfirmedNameValue, On: true})
			unconfirmed = append(unconfirmed, m.Name)
		}
	}

	if len(unconfirmed) > 0 {
		d.deps.Notef("%s", ConfirmNamesAdvice(unconfirmed))
	}
}

// dropContestedNames handles a name that was proposed for several machines. fleet cannot tell which of them should have
// the name, so it drops the proposals, except where the user has just typed the name for that machine.
func (d *draft) dropContestedNames() {
	offers := map[string]int{}
	for id, name := range d.userChosenNames {
		if name != "" && !d.machinesByID[id].Deleted {
			offers[name]++
		}
	}

	for _, id := range slices.Sorted(maps.Keys(d.userChosenNames)) {
		if name := d.userChosenNames[id]; offers[name] > 1 && !d.nameJustConfirmed[id] {
			d.deps.Notef("fleet: %s has no name in the team, because several machines are named %s; to give it one, run: fleet rename %[1]s NAME", id, name)
			delete(d.userChosenNames, id)
			delete(d.unconfirmedNames, id)
		}
	}
}

// ConfirmNamesAdvice tells the user how to confirm names that machines chose for themselves.
func ConfirmNamesAdvice(names []string) string {
	return fmt.Sprintf(
		"until you confirm the name that a machine gave itself, it gets no secrets, and releases ignore the name; to confirm it, run: fleet label %s %s-",
		printable.ShellCommand(nameset.FoldIntoRanges(names)...), naming.UnconfirmedLabel)
}

// trySetName sets an entry's name, and reports whether it could. "holders" maps the names in use to machine IDs. An
// invalid name is skipped rather than an error, so that it cannot block the other pending changes.
func (d *draft) trySetName(m *teamdir.Machine, name string, holders map[string]string) bool {
	if m.Deleted || wire.CheckName(name) != nil {
		return false
	}
	if holder := holders[name]; holder != "" && name != m.Name {
		d.deps.Notef("fleet: %s has no name in the team, because %s is named %s; to give it one, run: fleet rename %[1]s NAME", m.ID, holder, name)
		m.Name = ""
		return false
	}
	holders[name] = m.ID
	m.Name = name
	return true
}
