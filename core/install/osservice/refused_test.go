package osservice

import (
	"strings"
	"testing"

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
