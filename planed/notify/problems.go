package notify

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/alertkind"
	"fleet.example/fleet/core/protocol/wire"
)

const (
	// problemsIntervalRounds is how often the Notifier reads the overview, in rounds.
	problemsIntervalRounds = 6
	// resolvedAfterRounds is how many rounds a problem must stay away, so that a disk near its limit is reported once.
	resolvedAfterRounds = 60
)

// queueOverviewProblems queues the start and the end of each problem whose kind has no events of its own.
func (n *Notifier) queueOverviewProblems(ctx context.Context) error {
	now := time.Now()
	depotIsDown := n.IsDepotDown != nil && n.IsDepotDown()
	isRecent := now.Sub(n.problemsPolledAt) < problemsIntervalRounds*n.Policy.MinInterval()
	if isRecent && depotIsDown == n.depotWasDown {
		return nil
	}
	doc, err := n.Overview(ctx)
	if err != nil {
		return err
	}
	n.problemsPolledAt = now
	n.depotWasDown = depotIsDown
	earlier := n.problemChangedAt
	n.problemChangedAt = map[string]time.Time{}
	isDue := func(key string, delay time.Duration) bool {
		since := cmp.Or(earlier[key], now)
		if now.Sub(since) >= delay && len(n.state.Outbox) < maxOutbox {
			return true
		}
		n.problemChangedAt[key] = since
		return false
	}

	gone := maps.Clone(n.state.ReportedProblems)
	for _, kind := range alertkind.Kinds {
		if kind.NotifyMode == alertkind.OwnEvents {
			continue
		}
		for _, p := range kind.FindProblems(&doc, now) {
			key := kind.Name + "/" + p.DedupKey
			delete(gone, key)
			if n.state.ReportedProblems[key] == "" && isDue(key, kind.NotifyDelay+p.ExtraNotifyDelay) {
				n.state.ReportedProblems[key] = p.Summary
				n.enqueue(queuedEvent{Event: wire.NotifyProblem, At: now, ProblemKind: kind.Name, Summary: p.Summary})
			}
		}
	}
	for _, key := range slices.Sorted(maps.Keys(gone)) {
		if isDue(key, resolvedAfterRounds*n.Policy.MinInterval()) {
			n.queueResolvedAndForget(key, now)
		}
	}
	return nil
}

func (n *Notifier) queueResolvedAndForget(key string, now time.Time) {
	kind, _, _ := strings.Cut(key, "/")
	if alertkind.ByName(kind).NotifyMode == alertkind.StartAndEnd {
		n.enqueue(queuedEvent{Event: wire.NotifyResolved, At: now, ProblemKind: kind, Summary: "resolved: " + n.state.ReportedProblems[key]})
	}
	delete(n.state.ReportedProblems, key)
	n.stateDirty = true
}
