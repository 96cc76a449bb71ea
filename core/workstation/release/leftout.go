package release

import (
	"context"
	"strings"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/workstation/operator"
	"fleet.example/fleet/core/workstation/view"
)

// maxLeftOut limits the names that NoteLeftOut collects from the plane.
const maxLeftOut = 100_000

// NoteLeftOut warns about machines that match a selection at the plane, but not by the team's signed names and labels. It
// ignores errors.
func (b *Book) NoteLeftOut(ctx context.Context, name string, s Selection) {
	machines := b.Release(name).machines
	chosen, _ := s.choose(machines)
	explained := map[string]bool{}
	for _, m := range machines {
		explained[m.ID] = m.isRetired()
	}
	for _, m := range chosen {
		explained[m.ID] = true
	}
	var names []string
	_, _ = b.client.Client.EachMachine(ctx, *s.filter(), func(m wire.Machine, _ int) error {
		if !explained[m.ID] && m.Admission == nil { // an unused admission is not a machine yet
			names = append(names, strings.Clone(view.MachineName(m.Name, m.ID)))
		}
		if len(names) == maxLeftOut {
			return errEnough
		}
		return nil
	})
	if len(names) > 0 {
		b.client.Progress.Notef("fleet: %s leaves out %s, whose labels or names the team has not signed; %s, and then see fleet team status", name, view.Names(names), operator.PullHint)
	}
}

// NoteLeftOutOfRings is NoteLeftOut for the versions that machines should have, or for the latest one if none is good.
func (b *Book) NoteLeftOutOfRings(ctx context.Context, name string) {
	r := b.Release(name)
	versions := r.inForce()
	if len(versions) == 0 && r.exists() {
		versions = []*Revision{r.latest()}
	}
	var parts []Selection
	for _, v := range versions {
		if v.body != nil {
			parts = append(parts, v.Selection().parts()...)
		}
	}
	if len(parts) == 0 {
		return
	}
	for _, part := range anyOf(parts).parts() {
		b.NoteLeftOut(ctx, name, part)
	}
}

// isRetired reports whether a machine belongs to no release. An expired admission will bring no machine.
func (m *machine) isRetired() bool {
	_, replaced := m.Labels[naming.ReplacedLabel]
	return replaced || m.neverJoins()
}
