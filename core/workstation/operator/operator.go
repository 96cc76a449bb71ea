package operator

import (
	"errors"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

// Connect returns the selected plane and a client for it. The client authenticates with the token in
// --token-file if that flag is set, and otherwise with the stored login session.
func Connect(c *command.Call) (*Plane, *planeclient.Client, error) {
	p, err := CurrentPlane(c)
	if err != nil {
		return nil, nil, err
	}
	var token secret.Text
	if f := GlobalsOf(c).TokenFile; f != "" {
		token, err = TokenFile(c.File(f))
	} else {
		token, err = p.ownSession(c)
	}
	if err != nil {
		return nil, nil, err
	}
	client, err := planeclient.New(planeclient.Options{URL: p.URL(), RootsPEM: p.RootsPEM(), Token: token, Automation: GlobalsOf(c).TokenFile != "", Context: c.Context(),
		TokenEnds: warnOfTokenEnd(c)})
	return p, client, err
}

// warnOfTokenEnd returns a function that warns once for each command.
func warnOfTokenEnd(c *command.Call) func(wire.Token) {
	state := callStateOf(c)
	state.first.CompareAndSwap(nil, c)
	return func(t wire.Token) {
		state.ends.Do(func() {
			end := wire.Expiry{Kind: wire.ExpiryToken, Name: t.Name, ExpiresAt: t.ExpiresAt}
			state.first.Load().Notef("fleet: warning: %s\n%s", end.Summary(), planeclient.RenewalHint(t))
		})
	}
}

// CurrentPlane returns the plane selected by the flags and settings. It works without a login session. If the plane
// has a team, CurrentPlane first takes over the changes in the team's directory.
func CurrentPlane(c *command.Call) (*Plane, error) { return planeFor(c, GlobalsOf(c)) }

// PlaneAt is like CurrentPlane, for the plane with this URL.
func PlaneAt(c *command.Call, url string) (*Plane, error) {
	globals := GlobalsOf(c)
	globals.Plane = url
	return planeFor(c, globals)
}

func planeFor(c *command.Call, globals Globals) (*Plane, error) {
	globals, err := withJobInvitation(c, globals)
	if err != nil {
		return nil, err
	}
	if globals.Team != "" {
		return planeOfTeam(c, globals)
	}
	p, err := selectedPlane(c, globals)
	if err != nil {
		return nil, err
	}
	return p, p.followChosenTeam(c)
}

func selectedPlane(c *command.Call, g Globals) (*Plane, error) {
	p, err := openSelected(c, g)
	if err == nil && p.noState == nil {
		store, _ := callStateOf(c).links.LoadOrStore(p.dir, new(linkStore))
		p.sharedLinks = store.(*linkStore)
	}
	return p, err
}

func openSelected(c *command.Call, g Globals) (*Plane, error) {
	d := DirsOf(c.Getenv)
	if g.CAPin != "" {
		return d.openPinned(c.Context(), g.Plane, g.CAPin, g.TokenFile != "")
	}
	p, err := d.OpenPlane(g.Plane)
	if errors.Is(err, ErrNoPlane) && g.TokenFile != "" {
		err = fault.Of(err).WithHint("to use the token without a login, set FLEET_PLANE to the plane's URL and FLEET_CA_PIN to the pin that planed status prints")
	}
	return p, err
}
