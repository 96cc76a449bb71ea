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
	// HasReplacedKey is as in teamdir.QuarantinedMachine.
	HasReplacedKey bool `json:"replaced_key,omitempty"`
}

// claimOf leaves out malformed labels, because the user may be asked to sign them.
func claimOf(m teamdir.QuarantinedMachine) MachineClaim {
	claim := MachineClaim{ID: m.ID, Name: m.Name, HasReplacedKey: m.HasReplacedKey}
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

// splitLabels separates the labels that control fleet itself, such as a freeze, which nobody should sign on a thief's word. A machine
// that was unconfirmed before stays so.
func (c MachineClaim) splitLabels() (restored, withheld []string) {
	for _, pair := range c.Labels {
		if key, _, _ := strings.Cut(pair, "="); naming.IsOwnLabel(key) && key != naming.UnconfirmedLabel {
			withheld = append(withheld, pair)
		} else {
			restored = append(restored, pair)
		}
	}
	return restored, withheld
}

// confirmCommand ends the quarantine last, so that it stays if another machine has the name.
func confirmCommand(id, name string, labels []string) string {
	label := slices.Concat([]string{"fleet", "label", id}, labels)
	if !slices.ContainsFunc(labels, func(pair string) bool { return strings.HasPrefix(pair, naming.UnconfirmedLabel+"=") }) {
		label = append(label, naming.UnconfirmedLabel+"-")
	}

	if name == "" {
		return printable.ShellCommand(label...)
	}
	return printable.ShellCommand("fleet", "rename", id, name) + " && " + printable.ShellCommand(label...)
}

// choices returns the lines that name the machine, and say how to end its quarantine.
func (c MachineClaim) choices() []string {
	if c.HasReplacedKey {
		return []string{c.displayName(),
			"  a stolen key replaced its keys, so do not confirm it; if it is yours, delete it and admit it again", deleteChoice(c.ID)}
	}

	restored, withheld := c.splitLabels()
	lines := []string{c.displayName()}
	if len(withheld) > 0 {
		lines = append(lines, "  it also had these labels; add those that you want to the command: "+printable.ShellCommand(withheld...))
	}
	return append(lines, "  to confirm it: "+confirmCommand(c.ID, c.Name, restored), deleteChoice(c.ID))
}

// choicesWithoutClaim is for a machine that an earlier command quarantined.
func choicesWithoutClaim(id string) []string {
	return []string{id,
		"  its name and labels are unknown; the first removal printed them, or said not to confirm it",
		"  to confirm it, fill in: " + confirmCommand(id, "NAME", []string{"KEY=VALUE"}), deleteChoice(id)}
}

func deleteChoice(id string) string {
	return "  to delete it: " + printable.ShellCommand("fleet", "delete", id)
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

	task := FollowUpf(AccessRemains, "A stolen key added these machines. An older fleet still sends them releases and --all orders, "+
		"so confirm or delete them first. Confirm one only if you know it, and its labels:")
	for _, e := range entries {
		if claim, isKnown := claimsByID[e.ID]; isKnown {
			task.Details = append(task.Details, claim.choices()...)
		} else {
			task.Details = append(task.Details, choicesWithoutClaim(e.ID)...)
		}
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
			if err == nil {
				err = labelErr
			}
		}
		if name := "unconfirmed-" + e.ID[len(e.ID)-8:]; e.Name == "" && row.Name != name { // the plane requires a name
			_, renameErr := client.Rename(ctx, e.ID, name)
			if err == nil {
				err = renameErr
			}
		}
	}
	return err
}
