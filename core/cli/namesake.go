package cli

import (
	"context"
	"fmt"
	"slices"

	"fleet.example/fleet/core/operator"
	"fleet.example/fleet/core/planeclient"
	"fleet.example/fleet/core/wire"
)

// Namesake is a machine that has the name of another one. A duplicate name is not an error, because
// machines suggest their own names. But every command that gives a person such a machine says so.
type Namesake struct {
	wire.Machine
	Link *operator.Link // nil if this computer has no link
}

// Namesakes returns the other machines that have the name of machine id. It returns none if the plane
// does not list them, because the command itself has succeeded.
func Namesakes(ctx context.Context, client *planeclient.Client, links []operator.Link, id, name string) (all []Namesake) {
	if name == "" {
		return nil
	}
	same, err := client.Machines(ctx, wire.MachineFilter{Match: name})
	if err != nil {
		return nil
	}
	for _, m := range same.Machines {
		if m.Name != name || m.ID == id {
			continue
		}
		n := Namesake{Machine: m}
		if i := slices.IndexFunc(links, func(l operator.Link) bool { return l.Machine == m.ID }); i >= 0 {
			n.Link = &links[i]
		}
		all = append(all, n)
	}
	return all
}

// String describes the machine. The plane does not know its account and host, but a link does.
func (n Namesake) String() string {
	where := ""
	if n.Link != nil && n.Link.Account != "" {
		where = "account " + n.Link.Account + " "
	}
	if n.Link != nil {
		where += "at " + n.Link.Host + ", "
	}
	return clean(fmt.Sprintf("%s is also named %s (%sowner %s, %s)", n.ID, n.Name, where, n.Owner, n.Presence))
}

// Advice describes the machine, and says how to make the name unique.
func (n Namesake) Advice() string {
	return fmt.Sprintf("%s; use the IDs to tell them apart, or run fleet rename, or if that machine is gone: fleet delete %s", n, clean(n.ID))
}

// KnownLinks returns the links for Namesakes. Without them, a description only lacks the host.
func KnownLinks(p *operator.Plane) []operator.Link {
	links, _ := p.Links()
	return links
}
