package planeops

import (
	"context"
	"fmt"
	"slices"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/localstate"
)

// Namesake is a machine with the same name as another one. Installs and renames can create duplicates, so
// they warn about them, as do transfers.
type Namesake struct {
	wire.Machine
	Link *localstate.Link // nil if this workstation has no link to the machine
}

// Namesakes returns all machines with the given name, except the one with the given ID. If the lookup fails,
// Namesakes returns nil rather than an error, because the caller's command has already succeeded.
func Namesakes(ctx context.Context, client *planeclient.Client, links []localstate.Link, id, name string) (all []Namesake) {
	if name == "" {
		return nil
	}

	matches, err := client.Machines(ctx, wire.MachineFilter{MatchNameOrID: name})
	if err != nil {
		return nil
	}

	for _, m := range matches.Machines {
		if m.Name != name || m.ID == id {
			continue
		}
		n := Namesake{Machine: m}
		if i := slices.IndexFunc(links, func(l localstate.Link) bool { return l.MachineID == m.ID }); i >= 0 {
			n.Link = &links[i]
		}
		all = append(all, n)
	}

	return all
}

// String describes the machine. The account and host come from the local link, because the plane stores
// neither.
func (n Namesake) String() string {
	where := ""
	if n.Link != nil && n.Link.Account != "" {
		where = "account " + n.Link.Account + " "
	}
	if n.Link != nil {
		where += "at " + n.Link.Host + ", "
	}
	return phrase.Sanitize(fmt.Sprintf("%s is also named %s (%sowner %s, %s)", n.ID, n.Name, where, n.Owner, n.Presence))
}

// Advice describes the machine, and says how to make the name unique.
func (n Namesake) Advice() string {
	return fmt.Sprintf("%s; refer to the machines by ID, or rename one with fleet rename; if %[2]s no longer exists, run: fleet delete %[2]s",
		n, phrase.Sanitize(n.ID))
}

// LinksOrNil loads this workstation's SSH links for Namesakes. Errors are ignored, because the links are optional.
// They add detail to a warning and help to recognize a reinstall.
func LinksOrNil(p *localstate.Plane) []localstate.Link {
	links, _ := p.Links().All()
	return links
}
