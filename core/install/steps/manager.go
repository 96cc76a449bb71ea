package steps

import (
	"context"

	"fleet.example/fleet/core/install/osservice"
	"fleet.example/fleet/core/plugin"
	"fleet.example/fleet/plugins/sdk"
)

// UserScopeHint is the hint for a machine without a usable service manager.
const UserScopeHint = "use --scope user, which needs no service manager"

// ChooseAndCheckManager reads the service record, and calls ChooseAndLaunchManager. For a new service, it checks that the files
// can be written.
func (inst *Installation) ChooseAndCheckManager(ctx context.Context, want string) (err error) {
	if inst.ServiceRecord, err = inst.ReadServiceRecord(ctx); err != nil {
		return err
	}
	if err := inst.ChooseAndLaunchManager(ctx, want); err != nil || inst.ServiceRecord != nil {
		return err
	}
	return CheckServiceWritable(ctx, inst.Conn, inst.RemoteShell, inst.ManagerPlugin, inst.Dirs, inst.AgentService().Spec.Details)
}

// ChooseAndLaunchManager selects and starts a service-manager plugin. It uses the plugin named by `want`. If that is ""
// or "auto", it uses the plugin in the service record, or else the one with the best score on this machine.
func (inst *Installation) ChooseAndLaunchManager(ctx context.Context, want string) (err error) {
	if want == "auto" {
		want = ""
	}

	record := inst.ServiceRecord
	if record != nil {
		if inst.serviceState, err = osservice.ReadState(ctx, inst.RemoteShell, inst.Dirs.Data); err != nil {
			return err
		}
	}

	if want == "" && record != nil && record.InstallScope == inst.Scope {
		if inst.ManagerPlugin, err = inst.deps.LaunchManager(ctx, record.Manager); err == nil && inst.serviceState.AppliedVersionID == "" {
			inst.redetectManager(ctx)
		}
		return err
	}

	managers := plugin.ServiceManagerList{UsableNames: []string{want}}
	if want == "" {
		managers = inst.deps.ListManagers(inst.Facts.GOOS, inst.Facts.GOARCH)
	}

	launcher := osservice.Launcher{
		Launch:              inst.deps.LaunchManager,
		Notef:               inst.deps.Verbosef,
		Warnf:               inst.deps.warn,
		HostFor:             func(d sdk.Description) sdk.Host { return inst.RemoteShell.ForPlugin(d) },
		NoSystemManagerHint: UserScopeHint,
	}

	if inst.isLocal() { // a join has no --scope: the account determines it
		launcher.NoSystemManagerHint = "run the bundle or agentd enroll as a non-root account, so that the agent does not need a service manager"
	}

	manager, detected, err := launcher.LaunchBest(ctx, managers, inst.Scope)
	inst.ManagerPlugin = manager
	inst.managerDetection = &detected
	return err
}

// redetectManager asks the plugin again for the details that the machine has no record of. Most plugins work without them.
func (inst *Installation) redetectManager(ctx context.Context) {
	if found, err := inst.ManagerPlugin.Detect(ctx, inst.RemoteShell.ForPlugin(inst.ManagerPlugin.Description())); err == nil {
		inst.managerDetection = &found
	}
}

// ensureManagerPlugin starts the plugin of the registered service, unless a plugin runs already.
func (inst *Installation) ensureManagerPlugin(ctx context.Context) error {
	if inst.ManagerPlugin != nil {
		return nil
	}
	return inst.ChooseAndLaunchManager(ctx, "")
}

// CloseManagerPlugin stops the plugin, if one runs. Every operation that may have started one must call it.
func (inst *Installation) CloseManagerPlugin() {
	if inst.ManagerPlugin != nil {
		inst.deps.CloseManager(inst.ManagerPlugin)
	}
	inst.ManagerPlugin = nil
	inst.managerDetection = nil
}

// CloseManager stops the plugin of a service manager.
func (d *Deps) CloseManager(m osservice.ManagerPlugin) {
	if err := m.Close(); err != nil {
		d.Verbosef("cannot stop the service manager plugin: %v", err)
	}
}

// ManagerName returns the name of the installation's service manager.
func (inst *Installation) ManagerName() string {
	if inst.ManagerPlugin != nil {
		return inst.ManagerPlugin.Description().Name
	}
	if inst.ServiceRecord != nil {
		return inst.ServiceRecord.Manager
	}
	return ""
}

// AgentService describes the agentd service to be managed through inst.ManagerPlugin.
func (inst *Installation) AgentService() *osservice.Service {
	s := inst.serviceFor(inst.ManagerPlugin)
	s.Detection = inst.managerDetection
	s.FilesState = inst.serviceState
	s.Spec.Details = inst.serviceState.DetectionDetails
	if s.Spec.Details == nil && s.Detection != nil {
		s.Spec.Details = s.Detection.Details
	}
	return s
}

func (inst *Installation) serviceSpec() sdk.Spec {
	spec := osservice.AgentSpec(inst.Dirs, inst.Scope, inst.Facts.User)
	spec.Name = osservice.RecordedServiceName(inst.Dirs.Data, inst.ServiceRecord)
	return spec
}

func (inst *Installation) writeServiceFile(ctx context.Context, f sdk.File) (changed bool, err error) {
	return inst.RemoteShell.WriteFile(ctx, f.Path, f.Content, f.Mode, f.Owner == "root")
}

func (inst *Installation) serviceFor(m osservice.ManagerPlugin) *osservice.Service {
	s := &osservice.Service{Manager: m, Host: inst.RemoteShell.ForPlugin(m.Description()), Spec: inst.serviceSpec(), WriteFile: inst.writeServiceFile}
	if inst.Facts.UID != 0 && !inst.isLocal() { // agentd enroll runs sudo itself
		s.TrySudo = func(ctx context.Context) (_ bool, err error) {
			inst.Facts.HasPasswordlessSudo, err = inst.Conn.HasPasswordlessSudo(ctx)
			return inst.Facts.HasPasswordlessSudo, err
		}
	}
	return s
}

// restartService asks the service manager to restart agentd. This works even if agentd is unresponsive.
func (inst *Installation) restartService(ctx context.Context) error {
	if err := inst.ensureManagerPlugin(ctx); err != nil {
		return err
	}
	s := inst.AgentService()
	if err := s.Restart(ctx); err != nil {
		return err
	}
	return s.AwaitRunning(ctx)
}
