package steps

import (
	"context"
	"fmt"

	"fleet.example/fleet/core/protocol/wire"
)

// newJoinDeps returns the Deps of a join, which prints no steps. Warnings become caveats of doc.
func (l LocalMaintainer) newJoinDeps(doc *wire.ServiceRegistration) *Deps {
	ignore := func(string, ...any) {}
	warn := func(format string, args ...any) { doc.Caveats = append(doc.Caveats, fmt.Sprintf(format, args...)) }
	return &Deps{ListManagers: l.ListManagers, LaunchManager: l.LaunchManager, OnStep: func(wire.InstallStep) {},
		Progressf: ignore, Verbosef: ignore, Warnf: warn}
}

// CheckManager returns an error if the service manager, which can be "auto", cannot run the agent. It changes nothing.
func (l LocalMaintainer) CheckManager(ctx context.Context, manager string) (*wire.ServiceRegistration, error) {
	doc := &wire.ServiceRegistration{Schema: wire.SchemaRegistered}
	inst, err := l.findInstallation(ctx, l.newJoinDeps(doc))
	if err != nil {
		return nil, err
	}
	defer inst.CloseManagerPlugin()

	if record, _ := inst.ReadServiceRecord(ctx); record != nil && manager == "auto" {
		manager = record.Manager // a manager that is named must also respond
	}

	err = inst.ChooseAndCheckManager(ctx, manager)
	doc.Manager = inst.ManagerName()
	return doc, err
}

// Activate runs the Activation of the current version.
func (l LocalMaintainer) Activate(ctx context.Context, manager string) (*wire.ServiceRegistration, error) {
	doc := &wire.ServiceRegistration{Schema: wire.SchemaRegistered}
	p := l.newJoinDeps(doc).NewStepRunner("")
	inst, err := l.findAndLock(ctx, p, (*Installation).LockAndLoad)
	if err != nil {
		return nil, err
	}
	defer inst.CloseManagerPlugin()

	if err := inst.ChooseAndLaunchManager(ctx, manager); err != nil {
		return nil, err
	}
	inst.RemoteShell.ServiceManager = inst.ManagerName()
	inst.HasNewCredential = true

	a := &Activation{Runner: p, Inst: inst, TargetVersion: inst.DiskState.CurrentVersion}
	_, err = a.StartService(ctx)
	doc.Manager = a.Registration.Record.Manager
	doc.Unit = a.Registration.Record.Unit
	doc.Caveats = append(doc.Caveats, a.Registration.Caveats...)
	doc.StopsAtLogout = a.Registration.LingerBlocker
	doc.LeftStopped = inst.DiskState.HasStopLatch
	if err == nil && !doc.LeftStopped {
		_, err = a.AwaitCheckInAndCommit(ctx)
	}
	return doc, withLocalHint(err)
}
