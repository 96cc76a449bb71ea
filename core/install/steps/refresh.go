package steps

import (
	"context"

	"fleet.example/fleet/core/install/crashguard"
)

// refreshService adds the guard to a service that an older version has registered. It never stops the agent. `pending`
// is true if the service manager uses the new files only after a restart.
func (inst *Installation) refreshService(ctx context.Context) (pending bool, err error) {
	if inst.Record == nil || !crashguard.RunBy(inst.Record.Manager) {
		return false, nil
	}
	if err := inst.startManager(ctx); err != nil {
		return false, err
	}
	return inst.AgentService().Refresh(ctx)
}

// GuardAfterUpdate refreshes the service after a requested update, and restarts it if that is needed. If the files
// cannot be written, the update still counts, so there is only a note.
func (inst *Installation) GuardAfterUpdate(ctx context.Context) error {
	pending, err := inst.refreshService(ctx)
	if err != nil {
		inst.noteUnguarded(err)
		return nil
	}
	if !pending {
		return nil
	}
	begin := inst.justNow()
	s := inst.AgentService()
	if err := s.Manager.Reload(ctx, s.Host, s.Spec); err != nil {
		return err
	}
	if err := inst.restartService(ctx); err != nil {
		return err
	}
	_, err = inst.AwaitCheck(ctx, begin)
	return err
}

func (inst *Installation) noteUnguarded(why error) {
	inst.env.Verbosef("cannot add the guard against crashing versions to the service: %v; an install adds it", why)
}

// Refresh adds the guard to the service, as an update does. agentd asks for it if it was started without the guard.
func (l Local) Refresh(ctx context.Context) error {
	lockAndReadRecord := func(inst *Installation, ctx context.Context) error {
		if err := inst.waitForLock(ctx); err != nil {
			return err
		}
		record, err := inst.ReadRecord(ctx)
		inst.UseRecord(record)
		return err
	}
	inst, err := l.open(ctx, l.newProgress(), lockAndReadRecord)
	if err != nil {
		return err
	}
	defer inst.StopManager()
	_, err = inst.refreshService(ctx)
	return err
}
