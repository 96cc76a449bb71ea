package install

import (
	"context"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/register"
	"fleet.example/fleet/core/plugin"
	"fleet.example/fleet/plugins/sdk"
)

// useUserScope is the hint for a machine without a usable service manager.
const useUserScope = "use --scope user, which needs no service manager"

// chooseManager selects and starts a service-manager plugin. It uses the plugin named by `want`. If that is ""
// or "auto", it uses the plugin in the service record, or else the one with the best score on this machine.
func (inst *installation) chooseManager(ctx context.Context, want string) (err error) {
	if want == "auto" {
		want = ""
	}
	record := inst.record
	if want == "" && record != nil && record.Scope == inst.scope {
		inst.manager, err = inst.env.Launch(ctx, record.Manager)
		return err
	}
	if want != "" && record != nil && record.Manager != want {
		return fault.New(fault.Refused, "service_manager", "the machine's agent is registered with the service manager %s", record.Manager).
			WithHint("to change the service manager, run fleet uninstall first")
	}
	managers := plugin.Managers{Names: []string{want}}
	if want == "" {
		managers = inst.env.Managers(inst.facts.GOOS, inst.facts.GOARCH)
	}
	launcher := register.Launcher{
		Launch:    inst.env.Launch,
		Notef:     inst.env.Notef,
		Host:      func(d sdk.Description) sdk.Host { return inst.remote.For(d) },
		Otherwise: useUserScope,
	}
	manager, detected, err := launcher.Best(ctx, managers, inst.scope)
	inst.manager = manager
	inst.detected = &detected
	return err
}

// startManager starts the plugin of the registered service, unless a plugin runs already.
func (inst *installation) startManager(ctx context.Context) error {
	if inst.manager != nil {
		return nil
	}
	return inst.chooseManager(ctx, "")
}

// stopManager stops the plugin, if one runs. Every operation that may have started one must call it.
func (inst *installation) stopManager() {
	if inst.manager != nil {
		inst.env.closeManager(inst.manager)
	}
	inst.manager = nil
	inst.detected = nil
}

// closeManager stops the plugin of a service manager.
func (e *Env) closeManager(m register.Manager) {
	if err := m.Close(); err != nil {
		e.Notef("cannot stop the service manager plugin: %v", err)
	}
}

func (inst *installation) managerName() string {
	if inst.manager != nil {
		return inst.manager.Description().Name
	}
	if inst.record != nil {
		return inst.record.Manager
	}
	return ""
}

// agentService describes the agentd service to be managed through inst.manager.
func (inst *installation) agentService() *register.Service {
	s := &register.Service{Manager: inst.manager, Found: inst.detected, Host: inst.remote.For(inst.manager.Description()),
		Spec: register.Spec(inst.dirs, inst.scope, inst.facts.User),
		Write: func(ctx context.Context, f sdk.File) (bool, error) {
			return inst.remote.WriteFile(ctx, f.Path, f.Content, f.Mode, f.Owner == "root")
		}}
	s.Spec.Name = register.RecordedName(inst.dirs.Data, inst.record)
	if inst.facts.UID != 0 {
		s.Sudo = func(ctx context.Context) (_ bool, err error) {
			inst.facts.Sudo, err = inst.conn.Sudo(ctx)
			return inst.facts.Sudo, err
		}
	}
	return s
}

// restartService asks the service manager to restart agentd. This works even if agentd is unresponsive.
func (inst *installation) restartService(ctx context.Context) error {
	if err := inst.startManager(ctx); err != nil {
		return err
	}
	s := inst.agentService()
	if err := s.Restart(ctx); err != nil {
		return err
	}
	return s.AwaitRunning(ctx)
}
