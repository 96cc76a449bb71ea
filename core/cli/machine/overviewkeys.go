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
func (s *overviewReader) queueAdmittedKeys(ctx context.Context) {
	login := s.plane.Login()
	hasUnrecordedKeys := s.Team != nil && len(s.Team.IDsWithUnrecordedKey) > 0
	if !hasUnrecordedKeys || !s.call.Factory.ActsAsUser() || login.HasLimitedKey() {
		return
	}

	if !s.canSaveTeamSilently() {
		var names []string
		for _, id := range s.Team.IDsWithUnrecordedKey {
			names = append(names, s.Team.MachineNamesByID[id])
		}
		s.call.Notef("So that %s can return after a restore, run: fleet team save", phrase.JoinNamesTruncated(names))
		return
	}

	ctx, cancel := context.WithTimeout(ctx, optionalPartTimeout) // the next overview continues
	defer cancel()

	finder := batch.NewFinder(s.plane, s.client, batchcmd.NewStderrPrinter(s.call.Call))
	for _, id := range s.Team.IDsWithUnrecordedKey {
		err := finder.LearnKeyAfterJoin(ctx, id)
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			s.call.Notef("fleet: cannot record the keys of %s: %s", s.Team.MachineNamesByID[id], fault.Of(err).Msg)
		}
	}
}

// canSaveTeamSilently reports whether a change reaches the team without a commit or a prompt, and takes no other change with it.
func (s *overviewReader) canSaveTeamSilently() bool {
	t := s.Team
	if !s.plane.Membership().SyncsThroughDepot() || t.SyncErr != nil || t.Forked || t.UnsignedChanges > 0 {
		return false
	}

	key := factory.SigningKey(s.call, s.plane, "")
	defer key.Close()
	return key.SignsSilently()
}
