package install

import (
	"testing"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/system/place"
)

func TestRecordedRuntimeDirectoryWinsWhileUsable(t *testing.T) {
	const computed = "/run/user/7/fleet-agent-1"
	for _, x := range []struct{ data, runtime, want string }{
		{"/data", "/data/run", "/data/run"},
		{"/old", "/old/run", computed},
		{"/data", "/run/user/77/fleet-agent-1", computed},
		{"/data", "/tmp/fleet-agent-77-1", computed},
	} {
		inst := &installation{scope: place.User, facts: &ssh.Facts{UID: 7, RunUser: true}, dirs: place.Dirs{Data: "/data", Runtime: computed},
			record: &wire.ServiceRecord{Manager: "systemd", DataDir: x.data, RuntimeDir: x.runtime}}
		inst.settleRuntime()
		if inst.dirs.Runtime != x.want {
			t.Errorf("%+v: got %s", x, inst.dirs.Runtime)
		}
	}
}
