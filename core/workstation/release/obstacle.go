package release

import (
	"context"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/planner"
)

// CodeUnjoined is the code of the obstacle of a machine that gets its entry only after it has joined.
const CodeUnjoined = "not_joined"

// Diagnose is like List, and also finds the obstacles of machines. For that, it may read their entries from the depot.
func (b *Book) Diagnose(ctx context.Context) ([]planner.Summary, error) {
	list, err := b.List()
	for i := range list {
		b.addObstacles(ctx, &list[i])
	}
	return list, err
}

// addObstacles sets MachineSummary.Obstacle, so that nobody is told to repeat a sync that cannot help.
func (b *Book) addObstacles(ctx context.Context, sum *planner.Summary) {
	r := b.Release(sum.Name)
	if sum.Problem != nil {
		return
	}
	states, _ := planner.Survey(r) // the summary begins with these machines, in this sequence
	for i, m := range states {
		planned := sum.Machines[i].Remedy
		if m.Target == nil || m.Target.Content == nil || planned == planner.RemedyEach {
			continue
		}
		// A restore can lose an entry that was added later, and only the machine's next order would show that.
		if planned == planner.RemedySync || planned == planner.RemedyFailed || r.HasLossAfter(m.Target) {
			sum.Machines[i].Obstacle = fault.Of(b.obstacle(ctx, r, m))
		}
	}
}

// obstacle returns why a sync cannot give a machine its good version, or nil.
func (b *Book) obstacle(ctx context.Context, r *history.Release, m planner.MachineState) error {
	if err := r.CheckFiles(m.Target); err != nil || (m.Target.Entries == 0 && !m.Target.Content.HasSecretEnv()) {
		return err
	}
	if _, unconfirmed := m.Labels[naming.UnconfirmedLabel]; unconfirmed {
		return fault.New(fault.Refused, orderspec.CodeWithheld, "nobody has confirmed %s", m.DisplayName())
	}
	if m.Target.Entries == 0 {
		return nil
	}
	if m.Report.Admission != nil {
		return fault.New(fault.Refused, CodeUnjoined, "%s has not joined yet", m.DisplayName())
	}
	entry, err := b.sender.entryOf(ctx, r, m.Target, m.Name)
	if err == nil && entry.archive == nil {
		return fault.New(fault.NotFound, orderspec.CodeNoEntry, "%s has no files of --each for %s", r.Name, m.DisplayName())
	}
	return err
}
