package outputupload

import (
	"context"

	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/depot"
)

// sendStdoutSizeTrailer sends depot.EncodeOutputTrailer for an output that is long enough to have gaps. It precedes the
// last part, so that a reader never waits for it. After a failure, the reader assumes that standard output is incomplete.
func (j *job) sendStdoutSizeTrailer(ctx context.Context) {
	t := &j.checkpoint
	exit, err := shim.ReadExit(j.sessionDir)
	if err != nil || exit.StdoutBytes == nil || j.IsPaused() {
		return
	}

	trailer := t.depotObject(depot.StreamOutput, t.NextSpan.ObjectNumber+1)
	mayHaveGaps := exit.LostBytes > 0 || t.isQuotaNearlyUsed()
	hasSlot := t.Depot.PresignedPuts == nil || trailer.SequenceNumber < depot.MaxOutputPuts
	if !mayHaveGaps || !hasSlot {
		return
	}

	data, err := trailer.SealSigned(j.signer(), t.Depot.Readers, depot.EncodeOutputTrailer(*exit.StdoutBytes), true)
	if err == nil {
		j.connect()
		err = j.storage.Put(ctx, trailer, data)
	}
	if err != nil {
		j.Log.Debug("cannot upload the size of an order's standard output", "order", t.OrderID, "error", err)
	}
}
