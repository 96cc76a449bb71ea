package release

import "context"

// RecordVerdicts stores a verdict, signed with this command's key, for each version whose state it has verified.
// Commands call it before they delete machines or remove the keys in "leaving". Afterward, a deleted machine's results
// and a removed key's verdicts no longer count, so a good version could lose its proof.
func (s *Snapshot) RecordVerdicts(ctx context.Context, leaving ...string) error {
	s.client.UrgentDepotUse = true
	for _, r := range s.releases {
		if !r.HasNoBlockingGap() {
			continue
		}
		if err := s.shelf.StoreMissingVerdicts(ctx, r); err != nil {
			return err
		}
		for _, v := range r.VersionsMarkedGoodBy(leaving) {
			if err := s.signVerdictAgain(ctx, r, v, false, leaving); err != nil {
				return err
			}
		}
	}

	return nil
}
