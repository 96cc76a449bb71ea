package release

import (
	"context"
	"errors"
	"sync"

	"golang.org/x/sync/errgroup"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/planner"
	"fleet.example/fleet/core/workstation/release/storage"
)

// maxSkippedNames limits the names that WarnPlaneOnlyMatches collects from the plane.
const maxSkippedNames = 100_000

var errTooMany = errors.New("too many machines are left out")

// WarnPlaneOnlyMatches warns about machines that a release skips because they match the selection only by the plane's names and
// labels, not by the signed ones. It ignores errors. To save time, it asks the plane while meanwhile() runs, so
// meanwhile() must not change the machines.
func (s *Snapshot) WarnPlaneOnlyMatches(ctx context.Context, name string, selection history.Selection, meanwhile func()) {
	var names []string
	var asking sync.WaitGroup
	asking.Go(func() { names = s.findPlaneOnlyMatches(ctx, name, selection) })
	meanwhile()
	asking.Wait()
	s.printPlaneOnlyMatches(name, names)
}

// findPlaneOnlyMatches returns the names of the machines that WarnPlaneOnlyMatches warns about. It is safe for concurrent use.
func (s *Snapshot) findPlaneOnlyMatches(ctx context.Context, name string, selection history.Selection) []string {
	machines := s.Release(name).TeamMachines
	chosen, _ := selection.Select(machines)
	explained := map[string]bool{}
	for _, m := range machines {
		explained[m.ID] = m.IsReplacedOrExpired()
	}

	for _, m := range chosen {
		explained[m.ID] = true
	}

	var names []string
	_, _ = s.client.Client.EachMachine(ctx, *selection.PlaneFilter(), func(m wire.Machine, _ int) error {
		if !explained[m.ID] && m.Admission == nil { // an unused admission is not a machine yet
			names = append(names, phrase.MachineNameOrID(m.Name, m.ID))
		}
		if len(names) == maxSkippedNames {
			return errTooMany
		}
		return nil
	})

	return names
}

func (s *Snapshot) printPlaneOnlyMatches(name string, names []string) {
	if len(names) > 0 {
		s.client.Progress.Notef("fleet: %s skips %s, whose labels or names the team has not signed; %s, then see fleet team status",
			name, phrase.JoinNamesTruncated(names), phrase.GitPullHint)
	}
}

// WarnPlaneOnlyRings is WarnPlaneOnlyMatches for every ring of the listed releases. It sends the requests to the plane
// concurrently.
func (s *Snapshot) WarnPlaneOnlyRings(ctx context.Context, list []planner.Summary) {
	var questions errgroup.Group
	questions.SetLimit(storage.MaxConcurrentRequests)
	leftOut := make([][][]string, len(list)) // by release and ring
	for i, sum := range list {
		rings := s.Release(sum.Name).RingSelections()
		leftOut[i] = make([][]string, len(rings))
		for j, ring := range rings {
			questions.Go(func() error {
				leftOut[i][j] = s.findPlaneOnlyMatches(ctx, sum.Name, ring)
				return nil
			})
		}
	}

	questions.Wait()
	for i, sum := range list {
		for _, names := range leftOut[i] {
			s.printPlaneOnlyMatches(sum.Name, names)
		}
	}
}
