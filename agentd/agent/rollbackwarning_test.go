package agent

import (
	"testing"

	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/install/crashguard"
	"fleet.example/fleet/core/protocol/wire"
)

func TestRollbackWarningNamesChangedPlugins(t *testing.T) { // R29
	probe := []wire.MachinePlugin{{Name: "probe-acme", Version: "1.0.0", SHA256: "a"}}
	for _, c := range []struct {
		left, running artifact.Contents
		want          string
	}{
		{artifact.Contents{AgentVersion: "1", Plugins: probe}, artifact.Contents{AgentVersion: "1"},
			"version 1 kept crashing, so the machine rolled back its plugins: removed probe-acme 1.0.0"},
		{artifact.Contents{AgentVersion: "2", Plugins: probe}, artifact.Contents{AgentVersion: "1"},
			"version 2 kept crashing, so the machine rolled back to version 1, and removed probe-acme 1.0.0"},
		{artifact.Contents{AgentVersion: "2", Plugins: probe}, artifact.Contents{AgentVersion: "1", Plugins: probe},
			"version 2 kept crashing, so the machine rolled back to version 1"},
		{artifact.Contents{}, artifact.Contents{AgentVersion: "1", Plugins: probe},
			"version abc kept crashing, so the machine rolled back to version 1"},
	} {
		if got := describeRollback(&crashguard.Rollback{FromIDPrefix: "abc"}, c.left, c.running).Detail; got != c.want {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}
