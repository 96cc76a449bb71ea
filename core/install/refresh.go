package install

import (
	"context"

	"fleet.example/fleet/core/install/guard"
)

// refreshService adds the guard to a service that an older version has registered. It never stops the agent. `pending`
// is true if the service manager uses the new files only after a restart.
func (inst *installation) refreshService(ctx context.Context) (pending bool, err error) {
	if inst.record == nil || !guard.RunBy(inst.record.Manager) {
		return false, nil
	}
	if err := inst.startManager(ctx); err != nil {
		return false, err
	}
	return inst.agentService().Refresh(ctx)
}

// guardAfterUpdate refreshes the service after a requested update, and restarts it if that is needed. If the files
// cannot be written, the update still counts, so there is only a note.
func (inst *installation) guardAfterUpdate(ctx context.Context) error {
	pending, err := inst.refreshService(ctx)
	if err != nil {
		inst.noteUnguarded(err)
		return nil
	}
	if !pending {
		return nil
	}
	begin := inst.justNow()
	s := inst.agentService()
	if err := s.Manager.Reload(ctx, s.Host, s.Spec); err != nil {
		return err
	}
	if err := inst.restartService(ctx); err != nil {
		return err
	}
	_, err = inst.awaitCheck(ctx, begin)
	return err
}

func (inst *installation) noteUnguarded(why error) {
	inst.env.Notef("cannot add the guard against crashing versions to the service: %v; an install adds it", why)
}

// Refresh adds the guard to the service, as an update does. agentd asks for it if it was started without the guard.
func (l Local) Refresh(ctx context.Context) error {
	lockAndReadRecord := func(inst *installation, ctx context.Context) error {
		if err := inst.waitForLock(ctx); err != nil {
			return err
		}
		record, err := inst.readRecord(ctx)
		inst.useRecord(record)
		return err
	}
	inst, err := l.open(ctx, l.newProgress(), lockAndReadRecord)
	if err != nil {
		return err
	}
	defer inst.stopManager()
	_, err = inst.refreshService(ctx)
	return err
}
