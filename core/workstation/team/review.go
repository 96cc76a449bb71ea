package team

import (
	"fmt"
	"slices"
	"strings"

	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/teamdir"
)

// Review is what the user must see before a distrust is signed.
type Review struct {
	Lines  []string
	Losses Losses
	// Origins says who added each key of the team that leaves, and when. It is empty without the time of the theft.
	Origins map[string]string
	// KeepsTeamChanges is set by PlanTheft if the removal must have Removal.KeepsTeamChanges.
	KeepsTeamChanges bool
}

// Notef adds a line.
func (r *Review) Notef(format string, args ...any) {
	r.Lines = append(r.Lines, fmt.Sprintf(format, args...))
}

// Print prints the lines.
func (r *Review) Print(out Printer) {
	for _, line := range r.Lines {
		out.Notef("%s", line)
	}
}

// DescribeKey returns a fingerprint with the key's origin.
func (r *Review) DescribeKey(fingerprint string) string {
	if origin := r.Origins[fingerprint]; origin != "" {
		return fingerprint + " (" + origin + ")"
	}
	return fingerprint
}

// addOrigins finds the origins of keys. Without this workstation's history, it adds none.
func (r *Review) addOrigins(editor *Editor, fingerprints []string) {
	arrivals, err := editor.acceptanceLog()
	if err != nil {
		return
	}

	if r.Origins == nil {
		r.Origins = map[string]string{}
	}

	v := &editor.Accepted.View
	for _, fingerprint := range fingerprints {
		if holder, _ := v.KeyHolder(fingerprint); holder == nil {
			continue
		}

		origin := arrivals.OriginOf(editor.Accepted, fingerprint)
		r.Origins[fingerprint] = "added by " + v.SignerName(origin.AddedBy)
		if !origin.ReceivedAt.IsZero() {
			r.Origins[fingerprint] += ", received " + printable.LocalTime(origin.ReceivedAt)
		}
	}
}

// withOrigins adds the origin to each line that removes a key.
func (r *Review) withOrigins(editor *Editor, changes []string, leaving []AddedKey) []string {
	var fingerprints []string
	for _, key := range leaving {
		fingerprints = append(fingerprints, key.Key)
	}
	r.addOrigins(editor, fingerprints)

	for _, key := range leaving {
		described := describeRemoval(key.Member, r.DescribeKey(key.Key))
		if i := slices.Index(changes, describeRemoval(key.Member, key.Key)); i >= 0 {
			changes[i] = described
		} else { // the member added it with fleet team add-key
			changes = append(changes, described)
		}
	}
	return changes
}

// reviewOf says which of the stolen keys' changes a plan keeps, and which it discards.
func (r *Removal) reviewOf(editor *Editor, plan *teamdir.DistrustPlan) *Review {
	var kept []string
	for _, list := range plan.KeptListChanges {
		kept = append(kept, fmt.Sprintf("list %d: %s", list.Next.VersionNumber,
			strings.Join(describeKeyChanges(&list.Previous.Roster, &list.Next.Roster), "; ")))
	}

	dropped, adopted, labels := plan.DroppedChangeLines, plan.KeptChangeLines, plan.LabelChangeLines
	if editor.deps.IsBrief {
		dropped = teamdir.FoldMachineLines(dropped)
		adopted = teamdir.FoldMachineLines(adopted)
		labels = teamdir.FoldMachineLines(labels)
	}

	review := &Review{Losses: Losses{RestoreCommands: restoreCommands(plan.WithheldKeys), Plugins: plan.RevertedPlugins}}
	var quarantined []string
	for _, m := range plan.QuarantinedMachines {
		claim := claimOf(m)
		review.Losses.Machines = append(review.Losses.Machines, claim)
		quarantined = append(quarantined, claim.displayName())
	}

	v := &editor.Accepted.View
	leaving := keysLeaving(v, &plan.NextRoster, nil)
	review.Losses.Keys = lostKeys(v, leaving, r.MemberName)
	changes := describeKeyChanges(&v.MemberList.Roster, &plan.NextRoster)
	if !r.StolenAt.IsZero() {
		changes = review.withOrigins(editor, changes, leaving)
	}

	var withheld []string
	for _, key := range plan.WithheldKeys {
		withheld = append(withheld, "member "+key.Comment+": the key "+key.Fingerprint+" does not get its rights back")
	}

	printSection(review, "The next member list makes these changes:", changes)
	printSection(review, "These changes made with the keys will be discarded:", dropped)
	printSection(review, "These labels will change, which can give a machine another release:", labels)
	printSection(review, "These machines may be the thief's. They get the removal, but lose their names and labels until you confirm them:", quarantined)
	printSection(review, "These removals stay in force, because they may predate the theft:", append(withheld, plan.KeptRemovalLines...))
	printSection(review, "These changes made with the keys will be kept, and you vouch for them:", append(kept, adopted...))
	return review
}
