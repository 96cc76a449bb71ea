package teamdir

import (
	"cmp"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/text/naming"
)

// A stolen key may have added a machine honestly, before the theft, although this workstation heard of it only afterward. Without its
// entry, such a machine could not get the removal, and would keep the stolen key. So a revert keeps the machine's keys, and
// quarantines it.
//
// The invariant: the machine may be the thief's, so its entry has no name, link or other label, and an order reaches it only by its
// ID. Removing the label naming.UnconfirmedLabel ends the quarantine.

// QuarantineLabelValue is the value of naming.UnconfirmedLabel for a quarantined machine.
const QuarantineLabelValue = "theft"

// IsQuarantined reports whether a machine with these signed labels is quarantined.
func IsQuarantined(labels map[string]string) bool {
	return labels[naming.UnconfirmedLabel] == QuarantineLabelValue
}

// QuarantinedMachine is a machine's entry before its quarantine.
type QuarantinedMachine struct {
	Machine
	// HasReplacedKey is true if a stolen key replaced one of the machine's keys. Even if the user knows the machine, the entry may then
	// have the thief's key.
	HasReplacedKey bool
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
		if !claimed.hasEncryptionKey() || left.isVouchedFor() || left.Deleted {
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
		d.QuarantinedMachines = append(d.QuarantinedMachines, QuarantinedMachine{Machine: claimed})
		d.quarantine.Machines = append(d.quarantine.Machines, diffMachine(left, entry))
	}
	return nil
}

func (m *Machine) hasEncryptionKey() bool { return m.AudienceKey != "" || m.JoinAudienceKey != "" }

// isVouchedFor reports whether what other members signed identifies the machine, and lets the removal reach it. A name alone does not.
func (m *Machine) isVouchedFor() bool {
	if m.Link != nil {
		return true
	}
	return m.Name != "" && m.hasEncryptionKey()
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

// markReplacedKeys sets HasReplacedKey where a key that the quarantine keeps differs from one in the history. It cannot see a change
// that the thief deleted before this workstation received it.
func (d *DistrustPlan) markReplacedKeys(history []teamlist.SignedFile) {
	if len(d.QuarantinedMachines) == 0 {
		return
	}

	byID := map[string]*QuarantinedMachine{}
	for i, m := range d.QuarantinedMachines {
		byID[m.ID] = &d.QuarantinedMachines[i]
	}

	for _, f := range history {
		var c change
		if decodeTOML(f.SignedText(), &c) != nil { // such a file never took effect
			continue
		}

		for _, earlier := range c.Machines {
			m := byID[earlier.ID]
			if m != nil && replacesKey(earlier.Machine, m.Machine, d.stateWithoutDropped.Machines[m.ID].Value) {
				m.HasReplacedKey = true
			}
		}
	}
}

// replacesKey reports whether "claimed" has lost a key that "earlier" sets. It ignores the keys in "left", because those come first.
func replacesKey(earlier, claimed, left Machine) bool {
	claimedKeys, leftKeys := claimed.keys(), left.keys()
	for i, key := range earlier.keys() {
		isReplaced := key != "" && key != claimedKeys[i]
		if isReplaced && leftKeys[i] == "" {
			return true
		}
	}
	return false
}

func (m *Machine) keys() [4]string {
	return [...]string{m.AudienceKey, string(m.SigningKey), m.JoinAudienceKey, string(m.JoinSigningKey)}
}

// replacedFilesAfter returns the files that arrived after t, and are no longer in effect. The directory may have lost them.
func (l *AcceptanceLog) replacedFilesAfter(t time.Time) (files []teamlist.SignedFile) {
	for _, known := range l.Files {
		if known.ReplacedFile != nil && known.AcceptedAt.After(t) {
			files = append(files, known.ReplacedFile)
		}
	}
	return files
}
