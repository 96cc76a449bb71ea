package teamdir

import (
	"path/filepath"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/teamlist"
)

// Race is a list that this computer has written, while another administrator has given the depot hers.
type Race struct {
	Ours, Theirs *teamlist.Signed
	// Contested has the members that keep fleet from joining the two by itself.
	Contested []string
	Joined    teamlist.Roster
}

// LostRace returns nil unless the depot has another side of a fork than the list that waits in the outbox.
func (m *Mirror) LostRace(a *Accepted, now time.Time) *Race {
	chain := a.Chain.chain
	ours := a.Chain.inForce.Head
	theirs := chain.List(m.DepotList())
	if !m.Outbox.HasList(ours) || theirs == nil || chain.Follows(ours.Digest, theirs.Digest) || chain.Follows(theirs.Digest, ours.Digest) {
		return nil
	}
	race := &Race{Ours: ours, Theirs: theirs, Contested: chain.Contested(ours, theirs), Joined: chain.Merge(ours, []*teamlist.Signed{ours, theirs}, now)}
	if chain.IsVoid(ours, theirs) && chain.Base(ours, theirs).Within(&theirs.Roster) { // a removed key has no say, and no removal is undone
		race.Contested = nil
	}
	return race
}

// AdoptLate adopts the changes that have arrived from a key whose removal still waits in the outbox. The depot took them
// while the key counted, and they can have the only address of a machine. It returns their names, and skips distrusted keys.
func (m *Mirror) AdoptLate(w Writer) (adopted []string, _ error) {
	a := w.Accepted
	before := a.Chain.inForce.List(m.DepotList())
	if before == nil || !m.Outbox.HasList(a.Chain.inForce.Head) {
		return nil, nil
	}
	wasFull := hasFullKey(&before.Roster)
	adoption := change{Header: w.nextHeader()}
	l := m.readLedger()
	for _, name := range slices.Sorted(slices.Values(l.Late)) {
		f := m.recordedFile(l, name)
		signer, _ := f.Signer() // a file without one has no full key
		_, isDistrusted := a.Chain.parts[part{signer, partDistrusted}]
		sub := filepath.Dir(name)
		isMachineOrImage := sub == MachinesDir || sub == ImagesDir
		if !isMachineOrImage || !wasFull(signer) || !a.View.List.IsFormer(signer) || isDistrusted {
			continue
		}
		var c change
		if decode(f.Text(), &c) == nil && c.List <= before.Number && !c.needsAdmin() {
			adoption.Adopts = append(adoption.Adopts, f.Digest())
			adopted = append(adopted, name)
		}
	}
	if len(adopted) == 0 {
		return nil, nil
	}
	return adopted, w.writeChange(adoption)
}
