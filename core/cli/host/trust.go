package host

import (
	"context"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/ssh/hostkey"
	"fleet.example/fleet/core/wire"
)

func runTrust(ctx context.Context, e *env, c *command.Call) error {
	if err := checkSSH(c, destination(c)); err != nil {
		return err
	}
	by, err := confirmation(c)
	if err != nil {
		return err
	}
	h, err := e.findHost(ctx, destination(c))
	if err != nil {
		return err
	}
	return e.trustHost(ctx, h, by)
}

// trustDoc is the JSON document with the schema fleet.trust/v1.
type trustDoc struct {
	Schema string          `json:"schema"`
	Pins   []hostkey.Entry `json:"pins"`
}

func runTrustList(_ context.Context, e *env, c *command.Call) error {
	pins, err := e.pins.List()
	if err != nil {
		return err
	}
	if c.WantsJSON() {
		if pins == nil {
			pins = []hostkey.Entry{}
		}
		return c.Print(trustDoc{wire.SchemaTrust, pins})
	}
	var rows [][]string
	for _, p := range pins {
		for _, k := range p.Keys {
			rows = append(rows, []string{hostkey.Place{Name: p.Name, Chain: p.Chain}.String(), k.Type, k.Fingerprint, k.By})
		}
	}
	return c.Stdout.Columns(rows)
}

// runTrustRemove removes a pin. The argument is an SSH destination, or a host as listed by `fleet trust ls`.
func runTrustRemove(ctx context.Context, e *env, c *command.Call) error {
	if err := checkSSH(c); err != nil {
		return err
	}
	dest := c.Arg(0)
	name, chain, _ := strings.Cut(dest, hostkey.Via)
	if err := e.pins.Remove(ctx, hostkey.Place{Name: name, Chain: chain}); fault.Of(err) == nil || fault.Of(err).Exit != fault.NotFound || chain != "" {
		return err
	}
	h, err := e.findHost(ctx, dest)
	if err != nil {
		return err
	}
	place, err := e.placeOf(ctx, h)
	if err != nil {
		return err
	}
	return e.pins.Remove(ctx, place)
}

// placeOf returns the lookup key for a destination's pinned host key.
func (e *env) placeOf(ctx context.Context, h operator.HostArgument) (hostkey.Place, error) {
	chain, err := e.resolver.Chain(ctx, h.Destination, h.Flags)
	if err != nil {
		return hostkey.Place{}, err
	}
	places := ssh.PlacesOf(chain)
	return places[len(places)-1], nil
}

func (e *env) trustHost(ctx context.Context, h operator.HostArgument, by ssh.Confirmation) error {
	connector := e.connector()
	if e.call.Interactive() && !e.call.WantsJSON() {
		connector.Ask = askHostKey(e.call)
	}
	// Ignore any existing pin for the target, because the person is about to confirm its current key. Jump hosts
	// must still match their pins.
	place, err := e.placeOf(ctx, h)
	if err != nil {
		return err
	}
	old, err := e.pins.Pins(place)
	if err != nil {
		return err
	}
	by.Replace = true
	connector.JumpKey = func(m hostkey.SeenKey, how string, err error) {
		if err == nil && how != "" && !e.call.WantsJSON() {
			e.call.Stdout.Printf("pinned: %s %s\n", m.Place, hostkey.Describe(m.Key))
		}
	}
	peer, err := connector.HostKey(ctx, h.Destination, h.Flags, by)
	if err != nil {
		return err
	}
	if ok, err := hostkey.Check(place, old, peer.Key); ok && err == nil {
		return e.trusted(peer, "already pinned")
	}
	how, err := connector.Decide(ctx, peer.SeenKey(), by)
	if err != nil {
		return err
	}
	if err := peer.Confirm(ctx, how); err != nil {
		return err
	}
	return e.trusted(peer, "pinned")
}

func (e *env) trusted(peer *ssh.Peer, what string) error {
	if e.call.WantsJSON() {
		pins, err := e.pins.Pins(peer.Place)
		if err != nil {
			return err
		}
		return e.call.Print(trustDoc{wire.SchemaTrust, []hostkey.Entry{{Name: peer.Place.Name, Chain: peer.Place.Chain, Keys: pins}}})
	}
	e.call.Stdout.Printf("%s: %s %s\n", what, peer.Place, hostkey.Describe(peer.Key))
	return nil
}
