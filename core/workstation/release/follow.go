package release

import (
	"context"

	"fleet.example/fleet/core/protocol/wire"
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
	defer b.conclude(ctx, sent.Version)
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

// conclude reads the releases again, because colleagues can have changed them while the batch ran.
func (b *Book) conclude(ctx context.Context, mark wire.ReleaseMark) {
	if b.release(mark.Name).version(mark.Number) == nil || ctx.Err() != nil {
		return
	}
	fresh, err := Open(ctx, b.client)
	if err == nil {
		err = fresh.tidy(ctx, fresh.release(mark.Name))
	}
	if err != nil && ctx.Err() == nil {
		b.call.Notef("fleet: cannot bring %s up to date in the depot: %s; fleet release sync tries again", mark.Name, err)
	}
	if fresh != nil && !mark.Removes() && !b.call.WantsJSON() {
		fresh.noteFate(ctx, mark)
	}
}

// noteFate says what has become of a version. It is silent if the plane does not answer.
func (b *Book) noteFate(ctx context.Context, mark wire.ReleaseMark) {
	r := b.release(mark.Name)
	good, err := b.lastGood(ctx, r)
	v := r.version(mark.Number)
	switch {
	case err != nil, r.latest() == nil:
	case !r.exists():
		b.call.Notef("%s has removed %s in the meantime", b.personOf(r.latest().signer), r.Name)
	case v != nil && v == good:
		b.call.Notef("%s is good; machines that return or come later get it", mark)
	case v != r.latest():
		b.call.Notef("%s of %s is later than %s, and takes its place", r.Mark(), b.personOf(r.latest().signer), mark.Version)
	case v.judged == nil:
	case v.judged.state == Unproven:
		b.call.Notef("%s is published, and not proved yet; fleet release ls shows its state", mark)
	case good == nil:
		b.call.Notef("%s %s, and %s has no good version", mark, StateWords(v.judged.state), r.Name)
	case v.judged.batch != nil && v.judged.batch.Counts.Succeeded > 0:
		b.call.Notef("%s %s, but some machines have it; to return them to %s: fleet release back %s", mark, StateWords(v.judged.state), good.Version, r.Name)
	default:
		b.call.Notef("%s %s; machines that return or come later get %s", mark, StateWords(v.judged.state), good.Version)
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
