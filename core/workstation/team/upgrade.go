package team

import (
	"cmp"
	"context"
	"errors"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/teamdir"
	"fleet.example/fleet/core/protocol/teamlist"
)

// Upgrade gives a team a chain. It first shows whom and what the chain takes over, and goes on unless agree() fails. For a team
// with a chain, it only finishes an upgrade that was interrupted.
func Upgrade(ctx context.Context, s Session, agree func() error) error {
	editor, err := Edit(ctx, s)
	if err != nil {
		return err
	}
	defer editor.Close()
	if err := editor.RequireAdmin(); err != nil {
		return err
	}
	v := &editor.Accepted.View
	if !v.Upgraded() {
		if v.Settings == nil {
			return fault.New(fault.Refused, "team_invalid", "the team's directory names no plane").WithHint("fleet team save --all")
		}
		showTakenOver(s, editor.Accepted)
		if err := agree(); err != nil {
			return err
		}
		if err := editor.Writer.Upgrade(teamlist.CarrierGit); err != nil {
			return err
		}
	}
	err = errors.Join(teamdir.RemoveUnchained(v.Dir), teamdir.Fence(v.Dir))
	return editor.finishWrite(ctx, err)
}

func showTakenOver(s Printer, a *teamdir.Accepted) {
	v := &a.View
	s.Notef("The upgrade takes over list %d, and you vouch for all of this:", v.List.Number)
	for _, key := range v.List.Keys() {
		s.Notef("  %s", describeKey(key))
	}
	for _, person := range v.People {
		for _, key := range person.Keys {
			if key.AddedWith != "" {
				s.Notef("  %s %s: added with %s", person.Name, key.Fingerprint, key.AddedWith)
			}
		}
	}
	s.Notef("  the plane %s (%s), signed by %s", v.Settings.Plane, v.Settings.Pin, v.SignerName(a.Settings.Signer))
	if depot := v.Settings.Depot; depot != nil {
		s.Notef("  the depot %s (%s)", depot.URL, cmp.Or(depot.Bucket, depot.Pin))
	}
	for _, m := range a.Live() {
		route := "no link"
		if m.Link != nil {
			route = m.Link.Account + "@" + m.Link.Host
		}
		s.Notef("  the machine %s (%s), signed by %s", m.Label(), route, v.SignerName(a.Machines[m.ID].Signer))
	}
	for _, problem := range v.Problems {
		s.Notef("It drops the ignored file %s", problem)
	}
}
