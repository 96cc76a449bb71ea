package install

import (
	"errors"
	"io/fs"
	"os"
	"testing"

	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/join"
)

func TestAdmissionFilesArePrivateAndNeverOverwritten(t *testing.T) { // R7
	t.Chdir(t.TempDir())
	build := artifact.Build{OS: "linux", Arch: "amd64", Version: "1", Files: map[string][]byte{artifact.Probes: nil}}
	for _, name := range build.Kind.RequiredPrograms() {
		build.Files[name] = []byte(name)
	}

	agent, err := build.Pack()
	if err != nil {
		t.Fatal(err)
	}

	for out, want := range map[string]fs.FileMode{"": 0o700, ".": 0o600} {
		opts := &admitOptions{admissionsDir: out, joinScriptBundle: artifact.Bundle{Artifact: agent}}
		admission := &join.Admission{MachineName: "box"}
		_, writeErr := opts.writeAdmissionFile(admission)

		st, statErr := os.Stat(opts.admissionPath("box"))
		if err := errors.Join(writeErr, statErr); err != nil {
			t.Fatal(err)
		}
		if st.Mode() != want {
			t.Errorf("%s has mode %v, want %v", st.Name(), st.Mode(), want)
		}

		if _, err := opts.writeAdmissionFile(admission); !errors.Is(err, fs.ErrExist) {
			t.Errorf("second write of %s: got %v, want %v", st.Name(), err, fs.ErrExist)
		}
	}
}
