package install

import (
	"context"
	"errors"
	"os"
	"testing"

	"fleet.example/fleet/contrib/test/flushtest"
	"fleet.example/fleet/core/install/osservice"
	"fleet.example/fleet/core/install/steps"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/hostshell"
	"fleet.example/fleet/plugins/sdk"
)

// localShell is a connection that can only run scripts.
type localShell struct{ steps.Connection }

func (localShell) Run(ctx context.Context, s hostshell.Script) (*hostshell.Result, error) {
	return hostshell.Local{}.Run(ctx, s)
}

// failingManager cannot register a service.
type failingManager struct{ osservice.ManagerPlugin }

func (failingManager) Description() sdk.Description { return sdk.Description{Name: "failing"} }

func (failingManager) Detect(context.Context, sdk.Host) (sdk.Detection, error) {
	return sdk.Detection{}, os.ErrPermission
}

func TestServiceStepFlushesEvenIfItFails(t *testing.T) { // R6
	flushtest.Run(t, func(disk *flushtest.Disk) {
		dir := disk.Watch(t.TempDir())
		inst := (&steps.Deps{}).NewInstallation(localShell{}, &hostshell.Facts{}, agentpath.ScopeUser, agentpath.Dirs{Data: dir})
		inst.RemoteShell.Phase = sdk.PhaseChange
		inst.ManagerPlugin = failingManager{}
		if err := os.WriteFile(dir+"/unit", []byte("unit"), 0o600); err != nil {
			t.Fatal(err)
		}

		if _, err := (&steps.Activation{Inst: inst}).StartService(t.Context()); !errors.Is(err, os.ErrPermission) {
			t.Fatalf("got %v, want the error of the service manager", err)
		}
		disk.Require(dir + "/unit")
	})
}
