package steps

import (
	"context"
	"errors"
	"testing"

	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/install/osservice"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/plugins/sdk"
)

// stoppedService is a service manager whose service is down.
type stoppedService struct {
	osservice.ManagerPlugin
	enabled bool
}

func (stoppedService) Description() sdk.Description { return sdk.Description{Name: "systemd"} }
func (stoppedService) Close() error                 { return nil }

func (s stoppedService) Status(context.Context, sdk.Host, sdk.Spec) (sdk.Status, error) {
	return sdk.Status{State: sdk.StateStopped, AtBoot: s.enabled}, nil
}

func TestDisabledServiceIsNotRepaired(t *testing.T) { // R4, R29
	for _, enabled := range []bool{true, false} {
		env := &Deps{OnStep: func(wire.InstallStep) {}, Progressf: t.Logf, Verbosef: t.Logf}
		inst := withTwoVersions(t, env)
		inst.ServiceRecord = &wire.ServiceRecord{Manager: "systemd"}
		inst.ManagerPlugin = stoppedService{enabled: enabled}
		op := NewAgentDownUpdate(env.NewStepRunner(""), inst, &artifact.Artifact{ID: "new"})
		op.requireIdle = func(context.Context) error { return errors.New("the update has begun") }
		if _, err := op.Run(t.Context()); HasCode(err, "stopped") == enabled {
			t.Errorf("update, enabled %t: got %v", enabled, err)
		}

		inst.ManagerPlugin = stoppedService{enabled: enabled}
		change := VersionChange{Runner: op.runner, Inst: inst, AgentDown: true}
		if _, err := RollBack(t.Context(), change, false); HasCode(err, "stopped") == enabled {
			t.Errorf("rollback, enabled %t: got %v", enabled, err)
		}
	}
}

func TestNewServiceFilesKeepServiceDisabled(t *testing.T) { // R29
	for _, enabled := range []bool{true, false} {
		c := &serviceChange{inst: withTwoVersions(t, &Deps{Verbosef: t.Logf})}
		c.launchPlugin = func(context.Context, string, string) (osservice.ManagerPlugin, error) {
			return stoppedService{enabled: enabled}, nil
		}

		c.preserveDisabled(t.Context())
		if c.nextConfig.DisabledAtBoot == enabled || c.oldConfig.DisabledAtBoot == enabled {
			t.Errorf("enabled %t: disabled is %t after the change, and %t after its undo", enabled, c.nextConfig.DisabledAtBoot, c.oldConfig.DisabledAtBoot)
		}
	}
}
