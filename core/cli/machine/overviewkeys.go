package machine

import (
	"context"

	"fleet.example/fleet/core/cli/support/batchcmd"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/batch"
)

// queueAdmittedKeys queues the keys of machines that have used their admissions, because only those keys bring them back after a
// restore (R57). fleet signs the queue when the command ends. If the user would notice that, it only suggests the command.
func (or *overviewReader) queueAdmittedKeys(ctx context.Context) {
	login := or.plane.Login()
	hasUnrecordedKeys := or.Team != nil && len(or.Team.IDsWithUnrecordedKey) > 0
	if !hasUnrecordedKeys || !or.call.Factory.ActsAsUser() || login.HasLimitedKey() {
		return
	}

	if !or.canSaveTeamSilently() {
		var names []string
		for _, id := range or.Team.IDsWithUnrecordedKey {
			names = append(names, or.Team.MachineNamesByID[id])
		}
		or.call.Notef("So that %s can return after a restore, run: fleet team save", phrase.JoinNamesTruncated(names))
		return
	}

	ctx, cancel := context.WithTimeout(ctx, optionalPartTimeout) // the next overview continues
	defer cancel()

	finder := batch.NewFinder(or.plane, or.client, batchcmd.NewStderrPrinter(or.call.Call))
	for _, id := range or.Team.IDsWithUnrecordedKey {
		err := finder.LearnKeyAfterJoin(ctx, id)
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			or.call.Notef("fleet: cannot record the keys of %s: %s", or.Team.MachineNamesByID[id], fault.Of(err).Msg)
		}
	}
}

// canSaveTeamSilently reports whether a change reaches the team without a commit or a prompt, and takes no other change with it.
func (or *overviewReader) canSaveTeamSilently() bool {
	t := or.Team
	if !or.plane.Membership().SyncsThroughDepot() || t.SyncErr != nil || t.Forked || t.UnsignedChanges > 0 {
		return false
	}

	key := factory.SigningKey(or.call, or.plane, "")
	defer key.Close()
	return key.SignsSilently()
}
