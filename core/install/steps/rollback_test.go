package steps

import (
	"fmt"
	"strings"
	"testing"

	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/wire"
)

func TestRollbackNamesChangedPlugins(t *testing.T) { // R4
	with := func(name, version string) artifact.Contents {
		return artifact.Contents{Plugins: []wire.MachinePlugin{{Name: name, Version: version, SHA256: version}}}
	}
	machine := wire.NewMachineID()
	for _, c := range []struct {
		left, restored artifact.Contents
		want           string
	}{
		{with("probe-acme", "1"), with("probe-acme", "1"), ""},
		{with("probe-acme", "2"), with("probe-acme", "1"), "replaced probe-acme 2 with probe-acme 1;"},
		{with("probe-acme", "1"), with("probe-gpu", "1"), "removed probe-acme 1; added probe-gpu 1;"},
		{with("service-acme", "1"), artifact.Contents{}, "removed service-acme 1, which manages the agent's service; to undo it, run: fleet rollback --forward " + machine},
	} {
		said := ""
		env := &Deps{Warnf: func(format string, args ...any) { said += fmt.Sprintf(format, args...) }}
		inst := &Installation{deps: env, MachineID: machine, ServiceRecord: &wire.ServiceRecord{Manager: "acme"}}
		inst.warnOfPluginChanges(c.left, c.restored)
		if !strings.Contains(said, c.want) || (said == "") != (c.want == "") {
			t.Errorf("got %q, want %q", said, c.want)
		}
	}
}
