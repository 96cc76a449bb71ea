package install

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

// installerOver returns an install of version 2.0.0 on a busy machine that has this version and these plugins.
func installerOver(t *testing.T, version string, plugins ...string) *installer {
	agent := identified{id: wire.Identity{UID: 1000, ConfirmedRow: &wire.ConfirmedRecord{MachineID: "m_1"}}}
	agent.status.ActiveSessions = 1
	op := installerOf(t, toShell{agent: agent})
	op.inst.Facts.GOOS, op.inst.Facts.GOARCH = "linux", "amd64"
	op.env.ArtifactComposer, _ = stockOf(t, op.inst.Facts, "2.0.0")

	files := map[string][]byte{}
	for _, name := range append(plugins, artifact.Agent, artifact.Shim, artifact.Probes, artifact.Plugins, artifact.Lock) {
		files[name] = []byte("{}")
	}
	art, err := artifact.Build{OS: "linux", Arch: "amd64", Version: version, Files: files}.Pack()
	if err != nil {
		t.Fatal(err)
	}

	files[artifact.ManifestFile] = art.ManifestBytes
	dir := artifact.VersionDir(op.inst.Dirs.Data, art.ID)
	err = errors.Join(os.MkdirAll(dir, 0o700), os.Symlink(dir, filepath.Join(op.inst.Dirs.Data, agentpath.CurrentLink)))
	for name, content := range files {
		err = errors.Join(err, os.WriteFile(filepath.Join(dir, name), content, 0o700))
	}
	if err != nil {
		t.Fatal(err)
	}

	return op
}

func TestInstallDowngradesOnlyDamagedAgent(t *testing.T) { // R4
	for _, c := range []struct {
		has     string
		damaged bool
		want    string
	}{{"1.0.0", false, "2.0.0"}, {"3.0.0", false, "3.0.0"}, {"3.0.0", true, "2.0.0"}} {
		op := installerOver(t, c.has)
		current, err := op.inst.ReadCurrentVersion(t.Context())
		if err == nil && c.damaged {
			err = os.Truncate(filepath.Join(op.inst.Dirs.Data, agentpath.CurrentLink, artifact.Agent), 0)
		}
		if err != nil {
			t.Fatal(err)
		}

		art, _, err := op.pickInstalledOrOffered(t.Context(), current)
		if err != nil {
			t.Fatal(err)
		}
		if art.Manifest.Version != c.want {
			t.Errorf("%+v: got version %s", c, art.Manifest.Version)
		}
	}
}

func TestUpdateRemovesPluginOnlyOnRequest(t *testing.T) { // R4
	for removed, want := range map[string]string{
		"probe-a": wire.CodeDeferred, // the last check before the upload
		"probe-b": artifact.CodePluginKept,
	} {
		op := installerOver(t, "1.0.0", "fleet-probe-a")
		op.env.AllowedPluginLosses.Remove = []string{removed}
		if _, err := op.env.updateConnected(t.Context(), linkedOf(op)); fault.CodeOf(err) != want {
			t.Errorf("--remove-plugin %s: got %v, want code %q", removed, err, want)
		}
	}
}

func TestAutomaticUpdateChangesNoPlugin(t *testing.T) { // R4
	for name, c := range map[string]struct {
		machine, workstation []string
		want                 string
	}{
		"no plugins":      {},
		"missing plugin":  {machine: []string{"fleet-probe-a"}, want: artifact.CodePluginKept},
		"different build": {machine: []string{"fleet-probe-a"}, workstation: []string{"fleet-probe-a"}, want: artifact.CodePluginKept},
	} {
		op := installerOver(t, "1.0.0", c.machine...)
		op.env.ArtifactComposer, _ = stockOf(t, op.inst.Facts, "2.0.0", c.workstation...)
		if _, err := op.env.stockWithSamePlugins(t.Context(), op.inst); fault.CodeOf(err) != c.want {
			t.Errorf("%s: got %v, want code %q", name, err, c.want)
		}
	}
}
