package outputupload

import (
	"context"

	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/depot"
)

// sendTrailer sends depot.EncodeTrailer for an output that is long enough to have gaps. It precedes the last part, so that a reader
// never waits for it. After a failure, the reader assumes that standard output is incomplete.
func (j *job) sendTrailer(ctx context.Context) {
	t := &j.checkpoint
	exit, err := shim.ReadExit(j.dir)
	if err != nil || exit.StdoutBytes == nil || j.IsPaused() {
		return
	}

	trailer := t.object(depot.StreamOutput, t.Next.Number+1)
	mayHaveGaps := exit.Lost > 0 || t.isFull()
	hasSlot := t.Depot.Puts == nil || trailer.Number < depot.MaxOutputPuts
	if !mayHaveGaps || !hasSlot {
		return
	}

	data, err := trailer.SealSigned(j.signer(), t.Depot.Readers, depot.EncodeTrailer(*exit.StdoutBytes), true)
	if err == nil {
		j.connect()
		err = j.storage.Put(ctx, trailer, data)
	}
	if err != nil {
		j.Log.Debug("cannot upload the size of an order's standard output", "order", t.Order, "error", err)
	}
}
