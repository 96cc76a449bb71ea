package install

import (
	"strings"
	"testing"

	"fleet.example/fleet/core/system/hostshell"
	"fleet.example/fleet/core/system/place"
)

func TestTryoutOnMacAvoidsRun(t *testing.T) {
	dirs := (&Tryout{name: "fleet-try-01234567"}).places(&hostshell.Facts{GOOS: "darwin"}, place.System)
	if !strings.HasPrefix(dirs.Runtime, dirs.Data+"/") || len(dirs.Runtime) > place.MaxRuntimeDir {
		t.Errorf("want a short runtime directory in the data directory, got %+v", dirs)
	}
}
