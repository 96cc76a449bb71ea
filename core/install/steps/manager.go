package steps

import (
	"context"

	"fleet.example/fleet/core/install/osservice"
	"fleet.example/fleet/core/plugin"
	"fleet.example/fleet/plugins/sdk"
)

// UserScopeHint is the hint for a machine without a usable service manager.
const UserScopeHint = "use --scope user, which needs no service manager"

// ChooseManager selects and starts a service-manager plugin. It uses the plugin named by `want`. If that is ""
// or "auto", it uses the plugin in the service record, or else the one with the best score on this machine.
func (inst *Installation) ChooseManager(ctx context.Context, want string) (err error) {
	if want == "auto" {
		want = ""
	}

	record := inst.Record
	if record != nil {
		if inst.serviceState, err = osservice.ReadState(ctx, inst.Remote, inst.Dirs.Data); err != nil {
			return err
		}
	}

	if want == "" && record != nil && record.Scope == inst.Scope {
		if inst.Manager, err = inst.setup.LaunchManager(ctx, record.Manager); err == nil && inst.serviceState.Version == "" {
			inst.redetectManager(ctx)
		}
		return err
	}

	managers := plugin.ServiceManagerList{UsableNames: []string{want}}
	if want == "" {
		managers = inst.setup.Managers(inst.Facts.GOOS, inst.Facts.GOARCH)
	}

	launcher := osservice.Launcher{
		Launch:        inst.setup.LaunchManager,
		Notef:         inst.setup.Verbosef,
		Warnf:         inst.setup.warn,
		HostFor:       func(d sdk.Description) sdk.Host { return inst.Remote.ForPlugin(d) },
		NoManagerHint: UserScopeHint,
	}

	manager, detected, err := launcher.LaunchBest(ctx, managers, inst.Scope)
	inst.Manager = manager
	inst.detection = &detected
	return err
}

// redetectManager asks the plugin again for the details that the machine has no record of. Most plugins work without them.
func (inst *Installation) redetectManager(ctx context.Context) {
	if found, err := inst.Manager.Detect(ctx, inst.Remote.ForPlugin(inst.Manager.Description())); err == nil {
		inst.detection = &found
	}
}

// startManager starts the plugin of the registered service, unless a plugin runs already.
func (inst *Installation) startManager(ctx context.Context) error {
	if inst.Manager != nil {
		return nil
	}
	return inst.ChooseManager(ctx, "")
}

// StopManager stops the plugin, if one runs. Every operation that may have started one must call it.
func (inst *Installation) StopManager() {
	if inst.Manager != nil {
		inst.setup.CloseManager(inst.Manager)
	}
	inst.Manager = nil
	inst.detection = nil
}

// CloseManager stops the plugin of a service manager.
func (e *Setup) CloseManager(m osservice.Manager) {
	if err := m.Close(); err != nil {
		e.Verbosef("cannot stop the service manager plugin: %v", err)
	}
}

// ManagerName returns the name of the installation's service manager.
func (inst *Installation) ManagerName() string {
	if inst.Manager != nil {
		return inst.Manager.Description().Name
	}
	if inst.Record != nil {
		return inst.Record.Manager
	}
	return ""
}

// AgentService describes the agentd service to be managed through inst.Manager.
func (inst *Installation) AgentService() *osservice.Service {
	s := inst.serviceFor(inst.Manager)
	s.Detection = inst.detection
	s.State = inst.serviceState
	s.Spec.Details = inst.serviceState.Details
	if s.Spec.Details == nil && s.Detection != nil {
		s.Spec.Details = s.Detection.Details
	}
	return s
}

func (inst *Installation) spec() sdk.Spec {
	spec := osservice.Spec(inst.Dirs, inst.Scope, inst.Facts.User)
	spec.Name = osservice.RecordedName(inst.Dirs.Data, inst.Record)
	return spec
}

func (inst *Installation) writeFile(ctx context.Context, f sdk.File) (changed bool, err error) {
	return inst.Remote.WriteFile(ctx, f.Path, f.Content, f.Mode, f.Owner == "root")
}

func (inst *Installation) serviceFor(m osservice.Manager) *osservice.Service {
	s := &osservice.Service{Manager: m, Host: inst.Remote.ForPlugin(m.Description()), Spec: inst.spec(), WriteFile: inst.writeFile}
	if inst.Facts.UID != 0 {
		s.TrySudo = func(ctx context.Context) (_ bool, err error) {
			inst.Facts.HasPasswordlessSudo, err = inst.Conn.HasPasswordlessSudo(ctx)
			return inst.Facts.HasPasswordlessSudo, err
		}
	}
	return s
}

// restartService asks the service manager to restart agentd. This works even if agentd is unresponsive.
func (inst *Installation) restartService(ctx context.Context) error {
	if err := inst.startManager(ctx); err != nil {
		return err
	}
	s := inst.AgentService()
	if err := s.Restart(ctx); err != nil {
		return err
	}
	return s.AwaitRunning(ctx)
}
