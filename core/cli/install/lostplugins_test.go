package install

import (
	"fmt"
	"strings"
	"testing"

	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/wire"
)

func TestReplacementNamesMissingPlugins(t *testing.T) {
	probe := wire.MachinePlugin{Name: "probe-acme", Version: "1", SHA256: strings.Repeat("a", 64)}
	service := wire.MachinePlugin{Name: "service-acme", Version: "2", SHA256: probe.SHA256}
	old := wire.MachineAgent{ServiceManager: "acme", VendorPlugins: []wire.MachinePlugin{probe, service}}
	for _, c := range []struct {
		has   []wire.MachinePlugin
		lines int
		want  string
	}{
		{old.VendorPlugins, 0, ""},
		{[]wire.MachinePlugin{service}, 2, "had: probe-acme 1\n"},
		{[]wire.MachinePlugin{probe}, 3, "--service-manager acme\n"},
		{nil, 3, "fleet update till --or-order\n"},
	} {
		said := ""
		notef := func(format string, args ...any) { said += fmt.Sprintf(format, args...) + "\n" }
		lostPlugins(old, artifact.Contents{Plugins: c.has}).warn(notef, "till")
		if strings.Count(said, "\n") != c.lines || !strings.Contains(said, c.want) {
			t.Errorf("with %v: got %q, want %d lines with %q", c.has, said, c.lines, c.want)
		}
	}
}
