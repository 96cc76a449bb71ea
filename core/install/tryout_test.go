package install

import (
	"strings"
	"testing"

	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/hostshell"
)

func TestTryoutOnMacAvoidsRun(t *testing.T) {
	dirs := (&PluginTryout{uniqueName: "fleet-try-01234567"}).dirsFor(&hostshell.Facts{GOOS: "darwin"}, agentpath.ScopeSystem)
	if !strings.HasPrefix(dirs.Runtime, dirs.Data+"/") || len(dirs.Runtime) > agentpath.MaxRuntimeDirLen {
		t.Errorf("want a short runtime directory in the data directory, got %+v", dirs)
	}
}
