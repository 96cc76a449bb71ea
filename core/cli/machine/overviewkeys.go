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
func (r *overviewReader) queueAdmittedKeys(ctx context.Context) {
	login := r.plane.Login()
	hasUnrecordedKeys := r.Team != nil && len(r.Team.IDsWithUnrecordedKey) > 0
	if !hasUnrecordedKeys || !r.call.Factory.ActsAsUser() || login.HasLimitedKey() {
		return
	}

	if !r.canSaveTeamSilently() {
		var names []string
		for _, id := range r.Team.IDsWithUnrecordedKey {
			names = append(names, r.Team.MachineNamesByID[id])
		}
		r.call.Notef("So that %s can return after a restore, run: fleet team save", phrase.JoinNamesTruncated(names))
		return
	}

	ctx, cancel := context.WithTimeout(ctx, optionalPartTimeout) // the next overview continues
	defer cancel()

	finder := batch.NewFinder(r.plane, r.client, batchcmd.NewStderrPrinter(r.call.Call))
	for _, id := range r.Team.IDsWithUnrecordedKey {
		err := finder.LearnKeyAfterJoin(ctx, id)
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			r.call.Notef("fleet: cannot record the keys of %s: %s", r.Team.MachineNamesByID[id], fault.Of(err).Msg)
		}
	}
}

// canSaveTeamSilently reports whether a change reaches the team without a commit or a prompt, and takes no other change with it.
func (r *overviewReader) canSaveTeamSilently() bool {
	t := r.Team
	needsUser := t.SyncErr != nil || t.Forked || t.UnsignedChanges > 0
	if !r.plane.Membership().SyncsThroughDepot() || needsUser {
		return false
	}

	key := factory.SigningKey(r.call, r.plane, "")
	defer key.Close()
	return key.SignsSilently()
}
