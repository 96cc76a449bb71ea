package release

import (
	"context"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/workstation/operator"
	"fleet.example/fleet/core/workstation/view"
)

// maxLeftOut limits the names that NoteLeftOut collects from the plane.
const maxLeftOut = 100_000

// NoteLeftOut warns about machines that match a selection at the plane, but not by the team's signed names and labels. It
// ignores errors. It asks the plane while meanwhile() runs, which must not change the machines.
func (b *Book) NoteLeftOut(ctx context.Context, name string, s Selection, meanwhile func()) {
	var names []string
	var asking sync.WaitGroup
	asking.Go(func() { names = b.findLeftOut(ctx, name, s) })
	meanwhile()
	asking.Wait()
	b.warnLeftOut(name, names)
}

// findLeftOut is safe for concurrent use.
func (b *Book) findLeftOut(ctx context.Context, name string, s Selection) []string {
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
	return names
}

func (b *Book) warnLeftOut(name string, names []string) {
	if len(names) > 0 {
		b.client.Progress.Notef("fleet: %s leaves out %s, whose labels or names the team has not signed; %s, and then see fleet team status", name, view.Names(names), operator.PullHint)
	}
}

// NoteLeftOutOfRings is NoteLeftOut for the rings of the listed releases. It asks the plane about them at the same time.
func (b *Book) NoteLeftOutOfRings(ctx context.Context, list []Summary) {
	var questions errgroup.Group
	questions.SetLimit(questionsAtOnce)
	leftOut := make([][][]string, len(list)) // by release and ring
	for i, sum := range list {
		rings := b.Release(sum.Name).ringSelections()
		leftOut[i] = make([][]string, len(rings))
		for j, ring := range rings {
			questions.Go(func() error {
				leftOut[i][j] = b.findLeftOut(ctx, sum.Name, ring)
				return nil
			})
		}
	}
	questions.Wait()
	for i, sum := range list {
		for _, names := range leftOut[i] {
			b.warnLeftOut(sum.Name, names)
		}
	}
}

// ringSelections returns the selections of the versions that machines should have, or of the latest one if none is good.
func (r *Release) ringSelections() []Selection {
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
		return nil
	}
	return anyOf(parts).parts()
}

// isRetired reports whether a machine belongs to no release. An expired admission will bring no machine.
func (m *machine) isRetired() bool {
	_, replaced := m.Labels[naming.ReplacedLabel]
	return replaced || m.neverJoins()
}
