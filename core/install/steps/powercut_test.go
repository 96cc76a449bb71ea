package steps

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"fleet.example/fleet/contrib/test/flushtest"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/install/osservice"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/hostshell"
	"fleet.example/fleet/plugins/sdk"
)

func TestInstallStepsAreFlushed(t *testing.T) { // R6
	flushtest.Run(t, func(disk *flushtest.Disk) {
		inst := withTwoVersions(t, &Deps{})
		data := disk.Watch(inst.Dirs.Data)
		if _, err := inst.RemoteShell.RunForOutput(t.Context(), false,
			hostshell.Script{Body: installationScript, Args: []string{data}, InlineStdin: []byte("id\n")}); err != nil {
			t.Fatal(err)
		}
		disk.Require(filepath.Join(data, agentpath.InstallationFile))

		agent := packedAgent(t, "agent", artifact.Plugins)
		agent.Signature = []byte("verified on the workstation")
		archive, err := agent.ReadArchive()
		if err := errors.Join(err, os.WriteFile(IncomingArchivePath(data, agent), archive, 0o600), inst.UnpackAndVerify(t.Context(), agent)); err != nil {
			t.Fatal(err)
		}
		disk.Require(artifact.VersionDir(data, agent.ID))

		if err := inst.SetCurrentVersion(t.Context(), agent.ID); err != nil {
			t.Fatal(err)
		}
		disk.Require(data+"/current", data+"/previous")

		if err := inst.setPreviousVersion(t.Context(), "new"); err != nil {
			t.Fatal(err)
		}
		disk.Require(data + "/previous")
	})
}

// linkingManager enables a service with a link that only it knows. Like a real plugin, it flushes nothing.
type linkingManager struct {
	stoppedService
	link string
}

func (linkingManager) Render(context.Context, sdk.Facts, sdk.Spec) (sdk.Rendered, error) {
	return sdk.Rendered{}, nil
}

func (linkingManager) Status(context.Context, sdk.Host, sdk.Spec) (sdk.Status, error) {
	return sdk.Status{State: sdk.StateRunning}, nil
}

func (linkingManager) Start(context.Context, sdk.Host, sdk.Spec) error   { return nil }
func (linkingManager) Reload(context.Context, sdk.Host, sdk.Spec) error  { return nil }
func (linkingManager) Restart(context.Context, sdk.Host, sdk.Spec) error { return nil }
func (m linkingManager) Enable(context.Context, sdk.Host, sdk.Spec) error {
	return os.Symlink("unit", m.link)
}
func (m linkingManager) Disable(context.Context, sdk.Host, sdk.Spec) error { return os.Remove(m.link) }

func TestUninstallIsFlushed(t *testing.T) { // R6
	flushtest.Run(t, func(disk *flushtest.Disk) {
		home := t.TempDir()
		dirs := agentpath.Dirs{Data: home + "/fleet-agent/default"}
		if err := errors.Join(os.MkdirAll(dirs.Data, 0o700), os.WriteFile(home+"/enabled", nil, 0o600)); err != nil {
			t.Fatal(err)
		}

		inst := (&Deps{}).NewInstallation(localConnection{}, &hostshell.Facts{}, agentpath.ScopeUser, dirs)
		inst.RemoteShell.Phase = sdk.PhaseChange
		inst.ServiceRecord = &wire.ServiceRecord{}
		inst.ManagerPlugin = linkingManager{link: home + "/enabled"}
		disk.Watch(home)

		if _, _, err := inst.UnregisterService(t.Context()); err != nil {
			t.Fatal(err)
		}
		disk.Require(home)

		if _, _, err := inst.RemoveFiles(t.Context()); err != nil {
			t.Fatal(err)
		}
		disk.Require(home)
	})
}

func TestChangedServiceIsFlushed(t *testing.T) { // R6
	flushtest.Run(t, func(disk *flushtest.Disk) {
		inst := withTwoVersions(t, &Deps{})
		inst.RemoteShell.Phase = sdk.PhaseChange
		link := filepath.Join(disk.Watch(inst.Dirs.Data), "enabled")
		service := &osservice.Service{Manager: linkingManager{link: link}, Host: inst.RemoteShell}

		change := &serviceChange{inst: inst}
		if err := change.enableAndRestart(t.Context(), service, serviceConfig{}); err != nil {
			t.Fatal(err)
		}
		disk.Require(link)
	})
}

func TestRemovalOfRecoveryServiceIsFlushed(t *testing.T) { // R6
	flushtest.Run(t, func(disk *flushtest.Disk) {
		inst := withTwoVersions(t, &Deps{})
		inst.RemoteShell.Phase = sdk.PhaseChange

		// The link needs its own directory, because removing the journal flushes the data directory.
		link := filepath.Join(inst.Dirs.Data, "wants", "recovery")
		if err := errors.Join(os.Mkdir(filepath.Dir(link), 0o700), os.Symlink("unit", link)); err != nil {
			t.Fatal(err)
		}
		disk.Watch(inst.Dirs.Data)

		change := &serviceChange{inst: inst}
		change.launchPlugin = func(context.Context, string, string) (osservice.ManagerPlugin, error) {
			return linkingManager{link: link}, nil
		}
		if err := change.removeRecoveryAndJournal(t.Context(), &serviceJournal{RecoveryConfig: &serviceConfig{}}); err != nil {
			t.Fatal(err)
		}

		if _, err := os.Lstat(link); err == nil {
			t.Error("the recovery service is still enabled")
		}
		disk.Require(inst.Dirs.Data)
	})
}
