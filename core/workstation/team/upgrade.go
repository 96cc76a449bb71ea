package team

import (
	"cmp"
	"context"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/teamdir"
	"fleet.example/fleet/core/workstation/operator"
)

// Upgrade gives a team a chain. It first shows whom and what the chain takes over, and asks unless "yes" is set. For a team
// with a chain, it only finishes an upgrade that was interrupted.
func Upgrade(ctx context.Context, c *command.Call, p *operator.Plane, signKey string, yes bool) error {
	editor, err := Edit(ctx, c, p, signKey)
	if err != nil {
		return err
	}
	defer editor.Close()
	if err := editor.RequireAdmin(); err != nil {
		return err
	}
	v := &editor.Accepted.View
	if v.Chained() && len(v.Problems) == 0 {
		return nil
	}
	if !v.Chained() {
		if v.Settings == nil {
			return fault.New(fault.Refused, "team_invalid", "the team's directory names no plane").WithHint("fleet team save --all")
		}
		showTakenOver(c, editor.Accepted)
		if err := c.Agree(ctx, yes, "Take these over, and make every colleague update fleet (yes/no)? "); err != nil {
			return err
		}
		if err := editor.Writer.Upgrade(); err != nil {
			return err
		}
	}
	return cmp.Or(teamdir.RemoveReleased(v.Dir), editor.reread(ctx))
}

func showTakenOver(c *command.Call, a *teamdir.Accepted) {
	v := &a.View
	c.Notef("The upgrade takes over list %d, and you vouch for all of this:", v.List.Number)
	for _, key := range v.List.Keys() {
		c.Notef("  %s", describeKey(key))
	}
	for _, person := range v.People {
		for _, key := range person.Keys {
			if key.AddedWith != "" {
				c.Notef("  %s %s: added with %s", person.Name, key.Fingerprint, key.AddedWith)
			}
		}
	}
	c.Notef("  the plane %s (%s), signed by %s", v.Settings.Plane, v.Settings.Pin, v.SignerName(a.Settings.Signer))
	if depot := v.Settings.Depot; depot != nil {
		c.Notef("  the depot %s (%s)", depot.URL, cmp.Or(depot.Bucket, depot.Pin))
	}
	for _, m := range a.Live() {
		route := "no link"
		if m.Link != nil {
			route = m.Link.Account + "@" + m.Link.Host
		}
		c.Notef("  the machine %s (%s), signed by %s", m.Label(), route, v.SignerName(a.Machines[m.ID].Signer))
	}
	for _, problem := range v.Problems {
		c.Notef("It drops the ignored file %s", problem)
	}
}
