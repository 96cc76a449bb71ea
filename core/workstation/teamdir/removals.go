package teamdir

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"fleet.example/fleet/core/protocol/machinekey"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/text/naming"
)

// When an administrator removes a member, she adopts the member's changes, but only those that she has received. Any
// other change by that member "lapses": it is no longer valid.
//
// If a lapsed change deleted a machine, retired an image or removed a label, undoing it would bring back something that
// was removed on purpose. So a workstation that had already accepted the change keeps those removals (invariant 7), and
// asks its user to sign them again for the whole team.

// isRemoval reports whether the named part of the change deletes the machine or removes a label. Removing the label
// that marks a machine as unconfirmed or replaced does not count, because that grants access rather than revoking it.
func (m *machineChange) isRemoval(name string) bool {
	key, isLabel := strings.CutPrefix(name, partLabelPrefix)
	if _, isSet := m.Labels[key]; isLabel && !isSet {
		return key != naming.UnconfirmedLabel && key != naming.ReplacedByLabel
	}
	return name == partDeleted && m.Deleted
}

// onlyRemovals returns a copy of the change that keeps only its retired images, deleted machines and removed labels.
func (c change) onlyRemovals() change {
	kept := change{Header: c.Header}
	kept.Images = slices.DeleteFunc(slices.Clone(c.Images), func(i Image) bool { return !i.Retired })
	for _, m := range c.Machines {
		m.ChangedParts = slices.DeleteFunc(slices.Clone(m.ChangedParts), func(name string) bool { return !m.isRemoval(name) })
		if len(m.ChangedParts) > 0 {
			kept.Machines = append(kept.Machines, m)
		}
	}
	return kept
}

// lapsedChanges returns the changes that this workstation accepted earlier, but whose signer is no longer authorized
// and that nobody adopted. It leaves out changes by distrusted keys.
func (r *dirReader) lapsedChanges(signed, counted []acceptedChange) (lapsed []acceptedChange) {
	counts := map[teamlist.Digest]bool{}
	var distrusted []string
	for _, c := range counted {
		counts[c.Digest] = true
		distrusted = append(distrusted, c.Value.DistrustsKeys...)
	}

	for _, c := range signed {
		hasLapsed := c.wasAccepted && !counts[c.Digest]
		if hasLapsed && !slices.Contains(distrusted, c.Signer) && r.parseChange(&c) {
			c.signerUnauthorized = true
			lapsed = append(lapsed, c)
		}
	}

	return lapsed
}

// lapsedRemovalParts returns the removals that only this workstation still applies, because their signer left the team and
// nobody adopted them.
func (a *AcceptedState) lapsedRemovalParts() []partID {
	return a.partsLastSetBy(func(c acceptedChange) bool { return c.signerUnauthorized })
}

func (r *dirReader) reportLapsedRemovals() {
	for _, p := range r.nextState.lapsedRemovalParts() {
		why := fmt.Errorf("%s (%s)", lapsedProblem, r.nextState.describeParts([]partID{p})[0])
		r.recordProblem(r.nextState.Chain.latestChangeByPart[p].fileName, why)
	}
}

// DescribeLapsedRemovals describes the deletions, retirements and label removals that this workstation still applies although
// their signer has left the team. SignLapsedRemovals signs them again.
func (a *AcceptedState) DescribeLapsedRemovals() []string {
	return a.describeParts(a.lapsedRemovalParts())
}

// SignLapsedRemovals signs the removals that DescribeLapsedRemovals describes with the writer's key, so that the whole team applies
// them.
func (w Writer) SignLapsedRemovals() error {
	parts := w.Accepted.lapsedRemovalParts()
	if len(parts) == 0 {
		return nil
	}

	c := w.Accepted.changeRepeatingRemovals(parts)
	c.Header = w.nextHeader()
	return w.writeChange(c)
}

// changeRepeatingRemovals returns a change, without a header, that makes the same removals as the parts.
func (a *AcceptedState) changeRepeatingRemovals(parts []partID) (c change) {
	for _, p := range parts {
		if p.partName == partRetired {
			c.Images = append(c.Images, a.Chain.Images[machinekey.Public(p.subject)])
			continue
		}
		c.Machines = append(c.Machines, machineChange{ChangedParts: []string{p.partName}, ID: p.subject, Deleted: p.partName == partDeleted})
	}
	return c
}

// partsLastSetBy returns, sorted, the parts whose current value comes from a change for which "matches" returns true.
func (a *AcceptedState) partsLastSetBy(matches func(acceptedChange) bool) (parts []partID) {
	for p, c := range a.Chain.latestChangeByPart {
		if p.partName != partDistrusted && matches(c) {
			parts = append(parts, p)
		}
	}
	slices.SortFunc(parts, func(a, b partID) int {
		return cmp.Or(cmp.Compare(a.subject, b.subject), cmp.Compare(a.partName, b.partName))
	})
	return parts
}

// describeParts formats sorted parts for the user, with one line per machine, image or member, such as "machine web:
// address, label env".
func (a *AcceptedState) describeParts(parts []partID) (lines []string) {
	for i, p := range parts {
		switch m := a.Machines[p.subject].Value; {
		case p.subject == "" && strings.HasPrefix(p.partName, partPluginPrefix): // these sort after the other settings
			lines = append(lines, a.View.describePin(p.partName))
		case i > 0 && parts[i-1].subject == p.subject:
			lines[len(lines)-1] += ", " + p.partName
		case p.subject == "":
			lines = append(lines, "settings: "+p.partName)
		case p.partName == partInvitation:
			lines = append(lines, "member "+a.View.SignerName(p.subject)+": "+p.partName)
		case m.ID == "":
			lines = append(lines, "image "+a.Chain.Images[machinekey.Public(p.subject)].Name+": "+p.partName)
		default:
			lines = append(lines, "machine "+m.DisplayName()+": "+p.partName)
		}
	}

	slices.Sort(lines)
	return lines
}

// FoldMachineLines shortens the lines of DistrustPlan.DroppedChangeLines or DistrustPlan.KeptChangeLines by merging
// machines with the same changes into one line, such as "machine web[1-9]: address".
func FoldMachineLines(lines []string) (folded []string) {
	names := map[string][]string{} // by changes
	for _, line := range lines {
		subject, changes, _ := strings.Cut(line, ": ")
		if name, isMachine := strings.CutPrefix(subject, "machine "); isMachine {
			names[changes] = append(names[changes], name)
		} else {
			folded = append(folded, line)
		}
	}

	for changes, machines := range names {
		folded = append(folded, "machine "+strings.Join(nameset.FoldIntoRanges(machines), ", ")+": "+changes)
	}

	slices.Sort(folded)
	return folded
}

// HasSignedLabelChange reports whether a member has set or removed a label of a machine.
func (a *AcceptedState) HasSignedLabelChange(machine, key string) bool {
	_, found := a.Chain.latestChangeByPart[partID{machine, partLabelPrefix + key}]
	return found
}
