package depot

import (
	"context"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/invitation"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/workstation/localstate"
)

// SetUpFromInvitation sets up the depot that an invitation names: it registers the login key there, tests the depot and selects
// it. If the team already uses a different depot, it keeps that one and returns false.
func SetUpFromInvitation(ctx context.Context, c *factory.Call, plane *localstate.Plane, invited *invitation.Servers) (chosen bool, err error) {
	location := depot.Location{URL: invited.DepotURL, Pin: invited.DepotPin}
	d, err := c.Factory.OpenDepot(location)
	if err != nil {
		return false, err
	}
	defer d.Close()

	key := factory.SigningKey(c, plane, "")
	defer key.Close()

	if _, err := key.NeedsTouch(); err != nil { // this finds the key
		return false, err
	}

	builtIn, _ := d.BuiltIn()
	if err := builtIn.AcceptInvitation(ctx, invited.DepotSecret, signerfile.FullAccessSigner(key.Signer.PublicKey()).PublicKey); err != nil {
		return false, err
	}

	if err := testDepot(ctx, c, d, key); err != nil {
		return false, err
	}
	if v := plane.Team(); v != nil && v.Settings != nil && v.Settings.Depot != nil {
		return v.Settings.Depot.Location() == location, nil
	}

	return true, saveDepotChoice(c, plane, location)
}
