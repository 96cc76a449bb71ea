package release

import (
	"context"

	"fleet.example/fleet/core/workstation/batch/follow"
)

// Following says how a command reports on a batch.
type Following struct {
	Many, Group bool // see follow.NewReport
	Detach      bool
}

// Follow reports on a batch as fleet run does. It then records what has become of the version, removes older ones, and
// says what the team should do next.
func (b *Book) Follow(ctx context.Context, sent Sent, how Following) error {
	defer b.conclude(ctx, sent)
	if len(sent.Members) == 0 {
		if !b.call.WantsJSON() {
			b.call.Notef("fleet: no machine needs another order for %s", sent.Version)
			return nil
		}
		how.Detach = true
	}
	report := follow.NewReport(b.call, follow.MachinesOf(sent.Members), how.Many || len(sent.Members) > 1, how.Group)
	return b.client.Follow(ctx, report, sent.Batch, sent.Members, how.Detach)
}

func (b *Book) conclude(ctx context.Context, sent Sent) {
	r := b.release(sent.Version.Name)
	v := r.version(sent.Version.Number)
	if v == nil || ctx.Err() != nil {
		return
	}
	v.judged = nil
	b.tryToTidy(ctx, r)
	if v.judged == nil || v.removes() || b.call.WantsJSON() {
		return
	}
	switch good, _ := b.lastGood(ctx, r); { // tryToTidy has reported the error
	case v.judged.state == Good:
		b.call.Notef("%s is good; machines that return or come later get it", v.Mark())
	case v.judged.state == Unproven:
		b.call.Notef("%s is published, and not proved yet; fleet release ls shows its state", v.Mark())
	case good == nil:
		b.call.Notef("%s %s, and %s has no good version", v.Mark(), StateWords(v.judged.state), r.Name)
	case v.judged.batch != nil && v.judged.batch.Counts.Succeeded > 0:
		b.call.Notef("%s %s, but some machines have it; to return them to %s: fleet release back %s", v.Mark(), StateWords(v.judged.state), good.Version, r.Name)
	default:
		b.call.Notef("%s %s; machines that return or come later get %s", v.Mark(), StateWords(v.judged.state), good.Version)
	}
}

// StateWords returns the words that follow a version in a sentence about its state.
func StateWords(state string) string {
	switch state {
	case Failed:
		return "has failed"
	case Cancelled:
		return "was cancelled"
	case Unproven:
		return "is not proved yet"
	}
	return "is " + state
}
