package install

import (
	"context"
	"slices"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/workstation/ask"
	"fleet.example/fleet/core/workstation/env"
	"fleet.example/fleet/core/workstation/operator"
)

// formerName returns the name that a reinstalled server has had, or "". The new machine would otherwise get the server's host
// name, and fleet would not see which machine it replaces.
func formerName(ctx context.Context, e *env.Env, p *operator.Plane, client *planeclient.Client, o install.Options) string {
	route, err := e.Resolver.Chain(ctx, o.Host, o.SSH)
	if err != nil || o.Name != "" || o.TypedName() != "" { // the install reports the error
		return ""
	}
	links := slices.DeleteFunc(ask.KnownLinks(p), func(l operator.Link) bool {
		sameAccount := l.Sudo() == o.Sudo && (o.Sudo || l.Account == route.Target.User)
		if !sameAccount {
			return true
		}
		its, err := l.Route(ctx, e.Resolver)
		return err != nil || serverOf(its) != serverOf(route)
	})
	if len(links) != 1 {
		return ""
	}
	entry, err := p.Entries().Get(links[0].Machine)
	if err != nil || entry.Labels[naming.UnconfirmedLabel] != "" { // the install would confirm a name that the machine has chosen
		return ""
	}
	old, err := client.Machine(ctx, links[0].Machine)
	if err != nil || install.Running(old) || old.Name != links[0].Name {
		return ""
	}
	return old.Name
}
