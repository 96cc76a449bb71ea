package release

import (
	"context"
	"sync"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/workstation/release/planner"
)

// Conclusion is the outcome of a version after its batch has finished.
type Conclusion struct {
	OutcomeText              string       // a sentence, which can be empty
	UnselectedRemovalResults []SyncResult // for the machines that have left the release
}

// ConcludeAndPrune runs after a version's batch. It reports the outcome, removes the release from machines that --only left
// out, stores the verdict and prunes old versions. It reads the release again first, because colleagues may have
// changed it while the batch ran.
func (s *Snapshot) ConcludeAndPrune(ctx context.Context, sent SentBatch) (c Conclusion, _ error) {
	mark := sent.Version
	if s.Release(mark.Name).Revision(sent.revisionNumber) == nil {
		return c, nil
	}

	var usage *depot.Usage
	var asking sync.WaitGroup
	asking.Go(func() { usage = s.client.DepotUsage(ctx) })
	fresh, err := s.rereadRelease(ctx, mark.Name)

	asking.Wait()
	if err != nil {
		return c, err
	}

	r := fresh.Release(mark.Name)
	v := r.Revision(sent.revisionNumber)
	if !mark.IsRemoval() {
		c.OutcomeText = r.DescribeOutcome(mark, v)
	}

	if others := planner.MachinesDroppedByOnlyFlag(r, v); len(others) > 0 {
		if c.UnselectedRemovalResults, err = fresh.syncOne(ctx, r, SyncOptions{OnlyMachines: others}); err != nil {
			return c, err
		}
	}

	return c, fresh.shelf.StoreVerdictsAndPrune(ctx, r, usage)
}
