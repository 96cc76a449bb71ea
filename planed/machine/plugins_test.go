package machine

import (
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestReportedPluginsAreLimited(t *testing.T) { // R18
	good := wire.MachinePlugin{Name: "probe-a", Version: "1.0.0", SHA256: strings.Repeat("a", 64)}
	reported := []wire.MachinePlugin{
		{Name: "probe-\x1b", SHA256: good.SHA256},
		{Name: "probe-b", SHA256: "192.0.2.1"},
		{Name: "probe-c", Version: "192.0.2.1", SHA256: good.SHA256},
	}
	kept := sanitizePlugins(append(reported, slices.Repeat([]wire.MachinePlugin{good}, wire.MaxPlugins)...))
	if len(kept) != wire.MaxPlugins || kept[0].String() != "probe-c" || kept[1] != good {
		t.Errorf("got %v", kept)
	}
}
