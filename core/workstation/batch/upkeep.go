package batch

import (
	"bytes"
	"context"
	"encoding/hex"
	"slices"
	"strings"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/lookup"
)

// ChangeTimestampFlag begins the argument that dates a change of signers. It differs between two runs of the same command.
const ChangeTimestampFlag = "--number="

// WithoutRepeatedUpkeep keeps a recurring command from piling up maintenance orders for a machine that is away. It removes each
// machine whose identical order still waits from the jobs, and returns those orders.
//
// A waiting order does not count if a later one may undo it, or if this workstation has no record of it. For those cases, the
// remaining jobs get a tag with which they replace their earlier copies.
func (c *Client) WithoutRepeatedUpkeep(ctx context.Context, jobs []Job) (remaining []Job, waiting []Target) {
	if len(jobs) == 0 {
		return nil, nil
	}

	latest := c.latestWaitingUpkeep(ctx)
	records := c.Store.IndexRecords()
	for _, job := range jobs {
		work := upkeepIdentity(job.Work)
		isIdentical := map[*LocalRecord]bool{nil: false} // a cache, because digests are slow
		job.Machines = slices.DeleteFunc(slices.Clone(job.Machines), func(m lookup.Machine) bool {
			for _, o := range latest[m.ID] {
				r := records.OfOrder(o)
				if _, isKnown := isIdentical[r]; !isKnown {
					isIdentical[r] = bytes.Equal(work, upkeepIdentity(r.Work)) &&
						job.SecretInputs.CheckMatches(&r.Submission) == nil && job.hasSameFiles(&r.Submission)
				}
				if isIdentical[r] {
					waiting = append(waiting, Target{Machine: m, Order: o})
					return true
				}
			}
			return false
		})

		if job.Work.Replaces == "" {
			job.Work.Replaces = "fleet-" + hex.EncodeToString(orderspec.SlowDigest(work, slices.Concat(work, job.SecretInputs.Stdin))[:16])
		}
		if len(job.Machines) > 0 {
			remaining = append(remaining, job)
		}
	}

	if len(waiting) > 0 {
		c.Progress.Notef("fleet: %s already waiting", phrase.CountWithNoun(len(waiting), "identical order is", "identical orders are"))
	}
	return remaining, waiting
}

// latestWaitingUpkeep returns the last waiting order for each machine ID and upkeepSubject. After an error, it returns none.
func (c *Client) latestWaitingUpkeep(ctx context.Context) map[string]map[string]wire.OrderRecord {
	latest := map[string]map[string]wire.OrderRecord{}
	err := c.VerifyingClient.EachOrder(ctx, wire.OrderFilter{State: wire.OrderWaiting}, func(o wire.OrderRecord, _ int) error {
		if !wire.IsUpkeepKind(o.Kind) {
			return nil
		}
		if latest[o.Machine] == nil {
			latest[o.Machine] = map[string]wire.OrderRecord{}
		}
		if subject := upkeepSubject(o); o.SubmittedAt.After(latest[o.Machine][subject].SubmittedAt.Time) {
			latest[o.Machine][subject] = o
		}
		return nil
	})
	if err != nil {
		return nil
	}
	return latest
}

// upkeepSubject returns what an order changes. Orders with different subjects cannot undo each other.
func upkeepSubject(o wire.OrderRecord) string {
	switch {
	case o.Kind == wire.KindSigners:
		return "signers"
	case wire.IsProxyChangeBatch(o.Batch):
		return "proxy"
	case o.Repair:
		return "restart"
	}
	return "version"
}

// upkeepIdentity encodes the parts of the work that are equal in two runs of the same command.
func upkeepIdentity(w orderspec.Work) []byte {
	w.Replaces = ""
	w.Argv = slices.DeleteFunc(slices.Clone(w.Argv), func(arg wire.Exact) bool { return strings.HasPrefix(string(arg), ChangeTimestampFlag) })
	return encodeForComparison(w)
}
