package osservice

import (
	"context"
	"errors"
	"strings"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/plugin"
	"fleet.example/fleet/core/system/agentpath"
)

func TestNoManagerSaysWhy(t *testing.T) {
	const refusal = "launchd: other accounts can write to /opt/lib"
	for want, managers := range map[string]plugin.Managers{refusal: {Refused: []string{refusal}}, "fleet has no plugin for this system": {}} {
		_, _, err := Launcher{}.Best(t.Context(), managers, agentpath.User)
		if err == nil || !strings.HasSuffix(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestInterruptIsNotReportedAsMissingManager(t *testing.T) {
	ctx, interrupt := context.WithCancel(t.Context())
	launcher := Launcher{Launch: func(context.Context, string) (Manager, error) {
		interrupt()
		return nil, errors.New("the plugin exited")
	}}
	_, _, err := launcher.Best(ctx, plugin.Managers{Names: []string{"systemd", "plain"}}, agentpath.User)
	if err == nil || fault.Of(err).Exit != fault.Interrupted {
		t.Errorf("got %v, want an interrupt", err)
	}
}
