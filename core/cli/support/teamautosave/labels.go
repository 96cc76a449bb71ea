package teamautosave

import (
	"context"
	"slices"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/team"
)

// OfferToSignLabels asks the user whether to sign labels that exist only at the plane. This is the only way that a label from
// the plane becomes a signed label (R48), so if it cannot prompt, it only warns.
func OfferToSignLabels(ctx context.Context, c *command.Call, p *localstate.Plane, disputes []team.LabelDispute, mayAsk bool) error {
	disputes = slices.DeleteFunc(disputes, func(d team.LabelDispute) bool { return len(d.PlaneOnlyLabels()) == 0 })
	if len(disputes) == 0 {
		return nil
	}

	slices.SortFunc(disputes, func(a, b team.LabelDispute) int { return nameset.CompareNatural(a.MachineName, b.MachineName) })
	c.Notef("fleet: a team selects machines by signed labels, but these labels exist only at the plane:")
	for _, d := range disputes {
		c.Notef("  %s  %s", d.MachineName, phrase.FormatPairs(d.PlaneOnlyLabels()))
	}

	var agreed bool
	var err error
	if mayAsk && c.Interactive() && !c.WantsJSON() {
		agreed, err = c.Confirm(ctx, "Sign them for the team (yes/no)? ")
	}

	if !agreed {
		c.Notef("fleet: the labels remain unsigned; fleet team status shows the commands to sign or remove them")
		return err
	}

	for _, d := range disputes {
		if err := p.TeamChangeQueue().QueueLabels(d.MachineID, wire.LabelRequest{Set: d.PlaneOnlyLabels()}); err != nil {
			return err
		}
	}

	return nil
}

// OfferToSignAllLabels is OfferToSignLabels for all machines of a new or upgraded team, and saves the result. The team
// works without the labels, so a plane that does not answer causes only a warning.
func OfferToSignAllLabels(ctx context.Context, c *factory.Call, s team.Deps, mayAsk bool) error {
	if entries, err := s.Plane.TeamEntries().All(); len(entries) == 0 {
		return err
	}

	var disputes []team.LabelDispute
	_, client, err := c.Factory.ConnectPlaneWithoutPrompt()
	if err == nil {
		disputes, err = team.LabelDisputes(ctx, s.Plane, client)
	}
	if err != nil {
		c.Notef("fleet: cannot compare the machines' labels: %s; to try again, run: fleet team status", fault.Of(err).Msg)
		return ctx.Err()
	}

	if err := OfferToSignLabels(ctx, c.Call, s.Plane, disputes, mayAsk); err != nil {
		return err
	}

	return team.SavePendingChanges(ctx, s)
}
