package outputupload

import (
	"context"

	"fleet.example/fleet/agentd/outputspool"
	"fleet.example/fleet/core/depot"
)

// maxWholeBytes is the most output that is uploaded a second time to save space, in bytes.
const maxWholeBytes = 64 << 10

// consolidateSmallOutput sends a short output again as one object, after its last part. Each part has its own keys and signature,
// and takes a block of the depot's disk. After a failure, the parts stay.
func (j *job) consolidateSmallOutput(ctx context.Context, stored *outputspool.Reader) {
	t := &j.checkpoint
	size := t.NextSpan.To
	builtIn := t.Depot.Token != ""
	savesHalf := depot.QuotaCost(size) <= (t.QuotaUsedBytes+depot.QuotaCost(0))/2
	hasAll := stored.State().OldestOffset == 0 && stored.State().EndOffset == size

	worthwhile := t.NextSpan.ObjectNumber != 0 && size <= maxWholeBytes && savesHalf
	if !builtIn || !worthwhile || !hasAll {
		return
	}

	if err := j.sendAsOneObject(ctx, stored, size); err != nil {
		j.Log.Debug("the output of an order stays in parts", "order", t.OrderID, "error", err)
	}
}

func (j *job) sendAsOneObject(ctx context.Context, stored *outputspool.Reader, size int64) error {
	whole, err := readPart(stored, span{To: size})
	if err != nil {
		return err
	}
	first := j.checkpoint.depotObject(depot.StreamOutput, 0)
	data, err := first.SealSigned(j.signer(), j.checkpoint.Depot.Readers, whole.Encode(), true)
	if err != nil {
		return err
	}
	return j.storage.ReplaceOutput(ctx, first.Slot, data)
}
