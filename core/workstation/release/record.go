package release

import "context"

// RecordVerdicts signs what this computer has verified about the versions in use. A command calls it before it deletes
// machines, or removes the trusted keys in "leaving", because their signatures then no longer prove anything.
func (b *Book) RecordVerdicts(ctx context.Context, leaving ...string) error {
	b.client.Urgent = true
	for _, r := range b.releases {
		if !r.IsComplete() {
			continue
		}
		if err := b.shelf.WriteVerdicts(ctx, r); err != nil {
			return err
		}
		for _, v := range r.RecordedGoodBy(leaving) {
			if err := b.adoptVerdict(ctx, r, v, false, leaving); err != nil {
				return err
			}
		}
	}
	return nil
}
