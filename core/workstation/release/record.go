package release

import "context"

// RecordVerdicts stores a verdict, signed with this command's key, for each version whose state it has verified.
// Commands call it before they delete machines or remove the keys in "leaving". After that, the results and verdicts
// signed by those would no longer prove that a version is good.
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
