package teamdir

import (
	"cmp"
	"slices"

	"fleet.example/fleet/core/text/naming"
)

// A stolen key may have added a machine honestly, before the theft, although this workstation heard of it only afterward. Without its
// entry, such a machine could not get the removal, and would keep the stolen key. So a revert keeps the machine's keys, and
// quarantines it.
//
// The invariant: the machine may be the thief's, so its entry has no name, link or other label, and only an order to its ID reaches
// it. Removing the label naming.UnconfirmedLabel ends the quarantine.

// QuarantineLabelValue is the value of naming.UnconfirmedLabel for a quarantined machine.
const QuarantineLabelValue = "theft"

// IsQuarantined reports whether a machine with these signed labels is quarantined.
func IsQuarantined(labels map[string]string) bool {
	return labels[naming.UnconfirmedLabel] == QuarantineLabelValue
}

const (
	// maxQuarantineBytes limits the change that quarantines machines, because a thief must not be able to make it too large to write. It is
	// enough for about 10,000 machines. The others lose their entries.
	maxQuarantineBytes = maxChangeBytes / 2
	// quarantineEntryBytes is the most that an entry takes besides its keys.
	quarantineEntryBytes = 400
)

// planQuarantine finds the machines that the team knows only through the dropped parts. "now" is the state before the plan.
func (d *DistrustPlan) planQuarantine(now *AcceptedState, dropped []partID, stateAtTheft func() (*AcceptedState, error)) error {
	size := 0
	for _, p := range slices.CompactFunc(slices.Clone(dropped), func(a, b partID) bool { return a.subject == b.subject }) {
		claimed := now.Machines[p.subject].Value
		left := d.stateWithoutDropped.Machines[p.subject].Value
		isReachable := claimed.AudienceKey != "" || claimed.JoinAudienceKey != ""
		isVouchedFor := left.Name != "" || left.Link != nil
		if !isReachable || isVouchedFor || left.Deleted {
			continue
		}

		before, err := stateAtTheft()
		if err != nil {
			return err
		}
		if _, existed := before.Machines[p.subject]; existed { // the thief must not choose its keys
			continue
		}

		entry := quarantinedEntry(claimed, left)
		entryBytes := quarantineEntryBytes + len(entry.AudienceKey) + len(entry.SigningKey) + len(entry.JoinAudienceKey) + len(entry.JoinSigningKey)
		if size+entryBytes > maxQuarantineBytes {
			continue
		}

		size += entryBytes
		d.QuarantinedMachines = append(d.QuarantinedMachines, claimed)
		d.quarantine.Machines = append(d.quarantine.Machines, diffMachine(left, entry))
	}
	return nil
}

// quarantinedEntry returns an entry with only the machine's keys. Those in "left", which another member signed, come first.
func quarantinedEntry(claimed, left Machine) Machine {
	return Machine{
		ID:              claimed.ID,
		AudienceKey:     cmp.Or(left.AudienceKey, claimed.AudienceKey),
		SigningKey:      cmp.Or(left.SigningKey, claimed.SigningKey),
		JoinAudienceKey: cmp.Or(left.JoinAudienceKey, claimed.JoinAudienceKey),
		JoinSigningKey:  cmp.Or(left.JoinSigningKey, claimed.JoinSigningKey),
		Labels:          map[string]string{naming.UnconfirmedLabel: QuarantineLabelValue},
	}
}
