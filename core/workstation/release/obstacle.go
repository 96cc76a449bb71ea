package release

import (
	"context"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/workstation/batch/orderspec"
)

// CodeUnjoined is the code of the obstacle of a machine that gets its entry only after it has joined.
const CodeUnjoined = "not_joined"

// Diagnose is like List, and also finds the obstacles of machines. For that, it may read their entries from the depot.
func (b *Book) Diagnose(ctx context.Context) ([]Summary, error) {
	list, err := b.List()
	for i := range list {
		b.addObstacles(ctx, &list[i])
	}
	return list, err
}

// addObstacles sets MachineSummary.Obstacle, so that nobody is told to repeat a sync that cannot help.
func (b *Book) addObstacles(ctx context.Context, sum *Summary) {
	r := b.Release(sum.Name)
	if sum.Problem != nil {
		return
	}
	states, _ := r.survey() // the summary begins with these machines, in this sequence
	for i, m := range states {
		planned := sum.Machines[i].Remedy
		if m.target == nil || m.target.body == nil || planned == RemedyEach {
			continue
		}
		// A restore can lose an entry that was added later, and only the machine's next order would show that.
		if planned == RemedySync || planned == RemedyFailed || r.hasLossAfter(m.target) {
			sum.Machines[i].Obstacle = fault.Of(b.obstacle(ctx, r, m))
		}
	}
}

// obstacle returns why a sync cannot give a machine its good version, or nil.
func (b *Book) obstacle(ctx context.Context, r *Release, m machineState) error {
	if err := r.checkFiles(m.target); err != nil || (m.target.Entries == 0 && !m.target.body.hasSecretEnv()) {
		return err
	}
	if _, unconfirmed := m.Labels[naming.UnconfirmedLabel]; unconfirmed {
		return fault.New(fault.Refused, orderspec.CodeWithheld, "nobody has confirmed %s", m.label())
	}
	if m.target.Entries == 0 {
		return nil
	}
	if m.report.Admission != nil {
		return fault.New(fault.Refused, CodeUnjoined, "%s has not joined yet", m.label())
	}
	entry, err := b.sender.entryOf(ctx, r, m.target, m.Name)
	if err == nil && entry.archive == nil {
		return fault.New(fault.NotFound, orderspec.CodeNoEntry, "%s has no files of --each for %s", r.Name, m.label())
	}
	return err
}
