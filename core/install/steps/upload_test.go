package steps

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/artifact"
)

func packedAgent(t *testing.T, program, link string) *artifact.Artifact {
	files := map[string][]byte{artifact.Agent: []byte(program), artifact.Lock: []byte("{}")}
	for _, name := range []string{artifact.Shim, artifact.Probes, artifact.Plugins} {
		files[name] = []byte(name)
	}
	a, err := artifact.Build{OS: "linux", Arch: "amd64", Version: "1.0.0", Files: files, Symlinks: map[string]string{"fleet-probe-host": link}}.Pack()
	if err != nil {
		t.Fatal(err)
	}
	return a
}

func TestMachineComparesUnpackedFilesWithManifest(t *testing.T) { // R3
	signed := packedAgent(t, "agent", artifact.Plugins)
	signed.Signature = []byte("verified on the workstation")
	for name, uploaded := range map[string]*artifact.Artifact{
		"intact":     signed,
		"other file": packedAgent(t, "other", artifact.Plugins),
		"other link": packedAgent(t, "agent", artifact.Shim),
	} {
		inst := withTwoVersions(t, &Deps{})
		data := inst.Dirs.Data
		archive, err := uploaded.ReadArchive()
		if err := errors.Join(err, os.WriteFile(IncomingArchivePath(data, signed), archive, 0o600)); err != nil {
			t.Fatal(err)
		}

		err = inst.UnpackAndVerify(t.Context(), signed)
		dir := artifact.VersionDir(data, signed.ID)
		if uploaded != signed {
			if _, statErr := os.Stat(dir); fault.CodeOf(err) != "artifact_altered" || statErr == nil {
				t.Errorf("%s: got %v, want artifact_altered and no version directory", name, err)
			}
			continue
		}
		if err != nil {
			t.Fatal(err)
		}

		for content, want := range map[string]bool{"agent": true, "other": false} {
			if err := os.WriteFile(filepath.Join(dir, artifact.Agent), []byte(content), 0o755); err != nil {
				t.Fatal(err)
			}
			if got, err := IsVersionIntact(t.Context(), inst.RemoteShell, data, signed); got != want || err != nil {
				t.Errorf("installed program %q: got intact %t, error %v", content, got, err)
			}
		}
	}
}
