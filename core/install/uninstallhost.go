package install

import (
	"context"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/wire"
)

// UninstallHost is like Uninstall, but takes an SSH destination. It needs neither a link nor a machine record,
// so Env.Plane and Env.Links can be nil. It uses only the options Host, SSH, Confirm and Scope.
func (e *Env) UninstallHost(ctx context.Context, o Options) (*wire.Install, error) {
	r := &run{Env: e, removes: true, o: o, doc: &wire.Install{Schema: wire.SchemaInstall, Host: o.Host, Steps: []wire.Step{}}}
	defer r.close()
	var was admission
	var stays string
	find := func(ctx context.Context) (_ bool, _ string, err error) {
		if err = r.find(ctx); err == nil {
			was, err = r.readAdmission(ctx)
		}
		if err == nil {
			stays = r.whyRecordStays(ctx, was)
		}
		return false, r.dirs.Data, err
	}
	work := func(ctx context.Context) (bool, string, error) {
		if e.AcceptLostWork {
			return true, "", nil
		}
		err := r.requireNoWork(ctx, was.machine)
		if f := fault.Of(err); f != nil && f.Code == "work_left" {
			err = f.WithHint("the workspaces and sessions are in %s; --accept-lost-work uninstalls anyway", r.dirs.Data)
		}
		return false, "", err
	}
	remove := func(ctx context.Context) (bool, string, error) {
		if stays != "" {
			return true, "no record was deleted: " + stays, nil
		}
		_, err := e.Plane.Delete(ctx, was.machine)
		if err != nil && !unknownAtPlane(err) {
			return true, "cannot delete " + was.machine + " at the plane: " + err.Error(), ctx.Err()
		}
		_, linkErr := e.Links.RemoveLink(ctx, was.machine)
		if err != nil {
			return true, "already deleted", linkErr
		}
		return false, was.machine, linkErr
	}
	for _, s := range []struct {
		name string
		do   func(context.Context) (bool, string, error)
	}{
		{"connect", r.connect}, {"host-key", r.hostKey}, {"find", find}, {"work", work},
		{"service", r.unregister}, {"delete", remove}, {"files", r.removeFiles},
	} {
		if err := r.step(ctx, s.name, s.do); err != nil {
			return r.doc, err
		}
	}
	return r.doc, nil
}

// whyRecordStays returns the reason to keep the machine record, or "" if the record should be deleted.
// Deleting needs care, because the machine ID comes only from the host's files, and the host may be a clone of
// a machine that is still in use.
func (r *run) whyRecordStays(ctx context.Context, was admission) string {
	if was.machine == "" {
		return "the agent has no credential"
	}
	later := "; if " + was.plane + " still lists the machine, run: fleet delete " + was.machine
	if r.Plane == nil {
		return "you are not logged in" + later
	}
	row, err := r.Plane.Machine(ctx, was.machine)
	switch {
	case unknownAtPlane(err) && was.plane == r.PlaneURL:
		return ""
	case unknownAtPlane(err):
		return "the machine belongs to another plane" + later
	case err != nil:
		return err.Error() + later
	}
	id, _, err := r.askAgent(ctx)
	checks := err == nil && id.Row != nil && id.Row.Fresh
	if row.CloneSuspected || Running(row) && !checks {
		return "a copy of this machine seems to run on another host; if there is no such copy, run: fleet delete " + was.machine
	}
	return ""
}

// Running reports whether the plane has heard from the machine recently, and the agent said that it was
// running.
func Running(m wire.Machine) bool {
	return m.Presence == wire.Present && m.Lifecycle.Said != nil && *m.Lifecycle.Said == wire.SaidRunning
}
