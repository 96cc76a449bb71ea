package team

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/teamdir"
)

// MachineClaim is what a stolen key signed about a machine that is now quarantined (see teamdir.IsQuarantined).
type MachineClaim struct {
	ID     string   `json:"id"`
	Name   string   `json:"name,omitempty"`
	Labels []string `json:"labels,omitempty"` // as KEY=VALUE
}

// claimOf leaves out malformed labels, because the user may be asked to sign them.
func claimOf(m teamdir.Machine) MachineClaim {
	claim := MachineClaim{ID: m.ID, Name: m.Name}
	labels := localstate.TeamEntry{Labels: m.Labels}.LabelsForPlane()
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		isMark := key == naming.UnconfirmedLabel && teamdir.IsQuarantined(labels)
		if !isMark && len(claim.Labels) < naming.MaxLabels && naming.CheckLabelSyntax(key, labels[key]) == nil {
			claim.Labels = append(claim.Labels, key+"="+labels[key])
		}
	}
	return claim
}

func (c MachineClaim) displayName() string {
	if c.Name == "" {
		return c.ID
	}
	return c.Name + " (" + c.ID + ")"
}

// confirmCommand ends the quarantine last, so that it stays if another machine has the name.
func (c MachineClaim) confirmCommand() string {
	label := slices.Concat([]string{"fleet", "label", c.ID}, c.Labels)
	if !slices.ContainsFunc(c.Labels, func(pair string) bool { return strings.HasPrefix(pair, naming.UnconfirmedLabel+"=") }) {
		label = append(label, naming.UnconfirmedLabel+"-")
	}

	if c.Name == "" {
		return printable.ShellCommand(label...)
	}
	return printable.ShellCommand("fleet", "rename", c.ID, c.Name) + " && " + printable.ShellCommand(label...)
}

func quarantinedEntries(p *localstate.Plane) ([]localstate.TeamEntry, error) {
	entries, err := p.TeamEntries().All()
	entries = slices.DeleteFunc(entries, func(e localstate.TeamEntry) bool { return !teamdir.IsQuarantined(e.Labels) })
	slices.SortFunc(entries, func(a, b localstate.TeamEntry) int { return cmp.Compare(a.ID, b.ID) })
	return entries, err
}

// QuarantineFollowUps names each machine that is quarantined now, with the commands that confirm or delete it.
func QuarantineFollowUps(p *localstate.Plane, claims []MachineClaim) FollowUps {
	entries, _ := quarantinedEntries(p) // the removal has read them
	if len(entries) == 0 {
		return nil
	}

	claimsByID := map[string]MachineClaim{}
	for _, claim := range claims {
		claimsByID[claim.ID] = claim
	}

	task := FollowUpf(Broken, "A stolen key added these machines, so only orders to their IDs reach them. Confirm one only if you know it, and its labels:")
	for _, e := range entries {
		claim := claimsByID[e.ID]
		claim.ID = e.ID
		task.Details = append(task.Details, claim.displayName(),
			"  to confirm it: "+claim.confirmCommand(), "  to delete it: "+printable.ShellCommand("fleet", "delete", e.ID))
	}
	return FollowUps{task}
}

// QuarantineAtPlane takes the names and labels of the quarantined machines away at the plane too. It is safe to repeat.
func QuarantineAtPlane(ctx context.Context, p *localstate.Plane, client *planeclient.Client) error {
	entries, err := quarantinedEntries(p)
	if err != nil {
		return err
	}

	var ids []string
	for _, e := range entries {
		ids = append(ids, e.ID)
	}
	rows, err := client.ResolveMachines(ctx, ids)

	for _, e := range entries {
		row, exists := rows[e.ID]
		if !exists || row.ID != e.ID {
			continue
		}

		if !maps.Equal(row.Labels, e.Labels) {
			_, labelErr := client.UpdateLabels(ctx, e.ID, labelChanges(row.Labels, e.Labels))
			err = cmp.Or(err, labelErr)
		}
		if name := "unconfirmed-" + e.ID[len(e.ID)-8:]; e.Name == "" && row.Name != name { // the plane requires a name
			_, renameErr := client.Rename(ctx, e.ID, name)
			err = cmp.Or(err, renameErr)
		}
	}
	return err
}
