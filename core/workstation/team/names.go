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

// A name selects releases and secrets, so no two entries get the same one, and a name that no person has chosen is marked (R48).

// offerName proposes a name for an entry that has none. The name of a link comes from the plane.
func (d *draft) offerName(m *teamdir.Machine, link localstate.Link, address localstate.Address) {
	v := d.plane.Team()
	switch {
	case m.Name != "": // the entry keeps its name
	case address.Name != "": // the person has named the machine when admitting it
		d.given[m.ID] = address.Name
	case !v.Mode().HasChain(): // such a team cannot mark a name as unconfirmed
		d.given[m.ID] = link.Name
	case v.Settings == nil: // the founder vouches for the names on her computer
		d.given[m.ID] = link.Name
	case isNameOfHost(link.Name, link.Host): // the person has typed the name
		d.given[m.ID] = link.Name
	default: // the machine may have chosen the name
		d.claimed[m.ID] = link.Name
	}
}

// isNameOfHost reports whether a person has typed a name as the host of an SSH destination, or as its first part.
func isNameOfHost(name, destination string) bool {
	host := strings.TrimPrefix(destination, "ssh://")
	host = host[strings.LastIndex(host, "@")+1:]
	host, _, _ = strings.Cut(host, ":")
	first, _, _ := strings.Cut(host, ".")
	_, notAddress := netip.ParseAddr(host)
	return name == host || (name == first && notAddress != nil)
}

// settleNames puts the new names into the entries. An entry whose new name is taken gets none.
func (d *draft) settleNames() {
	d.dropContestedNames()
	holders := map[string]string{}
	for id, m := range d.machines {
		name, isOffered := d.given[id]
		keepsName := !isOffered || name == m.Name
		if keepsName && !m.Deleted {
			holders[m.Name] = id
		}
	}
	for _, id := range slices.Sorted(maps.Keys(d.given)) {
		m := d.machines[id]
		delete(d.claimed, id)
		isNamed := d.takeName(m, d.given[id], holders)
		hadOwnName := m.Labels[naming.UnconfirmedLabel] == naming.OwnName
		if isNamed && hadOwnName && d.confirmed[id] {
			setLabel(m, localstate.TeamChange{Name: naming.UnconfirmedLabel})
		}
	}
	var unconfirmed []string
	for _, id := range slices.Sorted(maps.Keys(d.claimed)) {
		m := d.machines[id]
		_, isUnconfirmed := m.Labels[naming.UnconfirmedLabel] // keep that label, or confirming the name would confirm the machine too
		if !isUnconfirmed && d.takeName(m, d.claimed[id], holders) {
			setLabel(m, localstate.TeamChange{Name: naming.UnconfirmedLabel, Value: naming.OwnName, On: true})
			unconfirmed = append(unconfirmed, m.Name)
		}
	}
	if len(unconfirmed) > 0 {
		d.session.Notef("%s", OwnNamesAdvice(unconfirmed))
	}
}

// dropContestedNames withdraws a name that is offered for several entries, except where the person has just typed it.
func (d *draft) dropContestedNames() {
	offers := map[string]int{}
	for id, name := range d.given {
		if name != "" && !d.machines[id].Deleted {
			offers[name]++
		}
	}
	for _, id := range slices.Sorted(maps.Keys(d.given)) {
		if name := d.given[id]; offers[name] > 1 && !d.confirmed[id] {
			d.session.Notef("fleet: %s has no name in the team, because several machines are named %s; to give it one, run: fleet rename %[1]s NAME", id, name)
			delete(d.given, id)
			delete(d.claimed, id)
		}
	}
}

// OwnNamesAdvice says how to confirm names that machines have chosen.
func OwnNamesAdvice(names []string) string {
	return fmt.Sprintf("until you confirm the name that a machine gave itself, it gets no secrets, and releases ignore the name; to confirm it, run: fleet label %s %s-",
		printable.Shell(nameset.Fold(names)...), naming.UnconfirmedLabel)
}

// takeName gives an entry a name, and reports whether it could. It skips an invalid name, which must not block other
// changes.
func (d *draft) takeName(m *teamdir.Machine, name string, holders map[string]string) bool {
	if m.Deleted || wire.CheckName(name) != nil {
		return false
	}
	if holder := holders[name]; holder != "" && name != m.Name {
		d.session.Notef("fleet: %s has no name in the team, because %s is named %s; to give it one, run: fleet rename %[1]s NAME", m.ID, holder, name)
		m.Name = ""
		return false
	}
	holders[name] = m.ID
	m.Name = name
	return true
}
