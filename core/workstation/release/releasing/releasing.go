// Package releasing connects a command line to package release. It has the flags and the output that several commands share.
//
// The package must not decide anything about releases.
package releasing

import (
	"context"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch/follow"
	"fleet.example/fleet/core/workstation/batch/ordering"
	"fleet.example/fleet/core/workstation/operator"
	"fleet.example/fleet/core/workstation/reach"
	"fleet.example/fleet/core/workstation/release"
)

// Following says how a command reports on a batch.
type Following struct {
	Many, Group bool // see follow.NewReport
	Detach      bool
}

// Follow reports on a batch as fleet run does. It then records what has become of the version, removes older ones, and
// says what the team should do next.
func Follow(ctx context.Context, client *ordering.Client, book *release.Book, sent release.Sent, how Following) error {
	c := client.Call
	defer conclude(ctx, c, book, sent.Version)
	if len(sent.Members) == 0 {
		if !c.WantsJSON() {
			c.Notef("fleet: no machine needs another order for %s", sent.Version)
			return nil
		}
		how.Detach = true
	}
	report := follow.NewReport(c, follow.MachinesOf(sent.Members), how.Many || len(sent.Members) > 1, how.Group)
	return client.Follow(ctx, report, sent.Batch, sent.Members, how.Detach)
}

func conclude(ctx context.Context, c *command.Call, book *release.Book, mark wire.ReleaseMark) {
	if ctx.Err() != nil {
		return
	}
	fate, err := book.Conclude(ctx, mark)
	if err != nil && ctx.Err() == nil {
		c.Notef("fleet: cannot bring %s up to date in the depot: %s; fleet release sync tries again", mark.Name, err)
	}
	if fate != "" && !c.WantsJSON() {
		c.Notef("%s", fate)
	}
}

// ConcernsOf is release.ConcernsOf for the selected plane.
func ConcernsOf(ctx context.Context, c *command.Call, p *operator.Plane) *release.Concerns {
	if !p.Team().Chained() {
		return nil
	}
	client, err := ordering.Open(c, reach.OverLinks(), "")
	if err != nil {
		return &release.Concerns{Error: fault.Of(err).Msg}
	}
	defer client.Close()
	return release.ConcernsOf(ctx, client.Batches)
}
