package osservice

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/plugin"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/plugins/sdk"
)

func TestNoManagerSaysWhy(t *testing.T) {
	const refusal = "launchd: other accounts can write to /opt/lib"
	for want, managers := range map[string]plugin.ServiceManagerList{refusal: {RefusedWithReasons: []string{refusal}}, "fleet has no plugin for this system": {}} {
		_, _, err := Launcher{}.LaunchBest(t.Context(), managers, agentpath.ScopeUser)
		if err == nil || !strings.HasSuffix(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestInterruptIsNotReportedAsMissingManager(t *testing.T) {
	ctx, interrupt := context.WithCancel(t.Context())
	launcher := Launcher{Launch: func(context.Context, string) (ManagerPlugin, error) {
		interrupt()
		return nil, errors.New("the plugin exited")
	}}
	_, _, err := launcher.LaunchBest(ctx, plugin.ServiceManagerList{UsableNames: []string{"systemd", "plain"}}, agentpath.ScopeUser)
	if err == nil || fault.Of(err).ExitStatus != fault.Interrupted {
		t.Errorf("got %v, want an interrupt", err)
	}
}

// detecting is a service manager that only answers Detect.
type detecting struct {
	ManagerPlugin
	err error
}

func (d detecting) Detect(context.Context, sdk.Host) (sdk.Detection, error) {
	return sdk.Detection{Score: 10, Scopes: []sdk.Scope{sdk.ScopeUser}}, d.err
}
func (detecting) Description() sdk.Description { return sdk.Description{} }
func (detecting) Close() error                 { return nil }

func TestFailedDetectIsNamed(t *testing.T) {
	var warning string
	managers := map[string]ManagerPlugin{"acme": detecting{err: errors.New("panic: a bug")}, "plain": detecting{}}
	launcher := Launcher{
		Launch:  func(_ context.Context, name string) (ManagerPlugin, error) { return managers[name], nil },
		HostFor: func(sdk.Description) sdk.Host { return nil },
		Notef:   t.Logf,
		Warnf:   func(format string, args ...any) { warning = fmt.Sprintf(format, args...) },
	}

	_, _, err := launcher.LaunchBest(t.Context(), plugin.ServiceManagerList{UsableNames: []string{"acme", "plain"}}, agentpath.ScopeUser)
	if err != nil || !strings.Contains(warning, "acme failed: panic: a bug") {
		t.Errorf("got %v, and the warning %q", err, warning)
	}
}

func TestSystemOnlyManagerSuggestsSystemScope(t *testing.T) {
	systemOnly := UnusableReason(sdk.Detection{Score: 10, Scopes: []sdk.Scope{sdk.ScopeSystem}}, agentpath.ScopeUser)
	for reason, want := range map[string]bool{systemOnly: true, "s6 is not running": false} {
		hint := fault.Of(NoManagerError(agentpath.ScopeUser, []string{"s6: " + reason}, "")).Hint
		if strings.Contains(hint, "--scope system") != want {
			t.Errorf("%s: got the hint %q, want --scope system in it: %t", reason, hint, want)
		}
	}
}
