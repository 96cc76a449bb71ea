package planeops

import (
	"context"
	"slices"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/workstation/lookup"
)

// PlaneFindFunc returns a function that looks up a MACHINE argument at the plane.
func PlaneFindFunc(client *planeclient.Client) fanout.FindFunc {
	return func(ctx context.Context, c *factory.Call, word string) (lookup.Machine, error) {
		m, err := fanout.FindUndisputedMachine(ctx, c, client, word)
		return lookup.Machine{ID: m.ID, Name: m.Name}, err
	}
}

// ExplainUnknownPerson improves a "not found" error by saying whether the user does not exist or is invited but has
// never logged in. Other errors are returned unchanged.
func ExplainUnknownPerson(ctx context.Context, p *planeclient.Client, name string, err error) error {
	f := fault.Of(err)
	if f.ExitStatus != fault.NotFound {
		return err
	}

	all, listErr := p.Persons(ctx)
	if listErr != nil || slices.ContainsFunc(all.Persons, func(p wire.Person) bool { return p.Name == name }) {
		return err
	}
	if slices.ContainsFunc(all.Invitations, func(i wire.Invitation) bool { return i.Name == name }) {
		return fault.New(f.ExitStatus, f.Code, "%s is invited but has not logged in yet", name)
	}

	return f.WithHint("fleet person ls lists the users")
}
