package steps

import (
	"testing"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/hostshell"
)

func TestRecordedRuntimeDirectoryWinsWhileUsable(t *testing.T) {
	const computed = "/run/user/7/fleet-agent-1"
	for _, x := range []struct{ data, runtime, want string }{
		{"/data", "/data/run", "/data/run"},
		{"/old", "/old/run", computed},
		{"/data", "/run/user/77/fleet-agent-1", computed},
		{"/data", "/tmp/fleet-agent-77-1", computed},
	} {
		inst := &Installation{Scope: agentpath.ScopeUser, Facts: &hostshell.Facts{UID: 7, HasRunUserDir: true}, Dirs: agentpath.Dirs{Data: "/data", Runtime: computed},
			ServiceRecord: &wire.ServiceRecord{Manager: "systemd", DataDir: x.data, RuntimeDir: x.runtime}}
		inst.ResolveRuntimeDir()
		if inst.Dirs.Runtime != x.want {
			t.Errorf("%+v: got %s", x, inst.Dirs.Runtime)
		}
	}
}
