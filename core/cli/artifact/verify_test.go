package artifact_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/contrib/test/inprocess"
	"fleet.example/fleet/core/install/artifact"
)

func TestVerifyRequiresTrustedKeyAndIntactArchive(t *testing.T) { // R3
	dir := t.TempDir()
	key, err := artifact.LoadSignKey(signKey(t, dir))
	if err != nil {
		t.Fatal(err)
	}

	build := artifact.Build{Kind: artifact.ForServer, OS: "linux", Arch: "amd64", Version: "1", OutDir: dir, Files: map[string][]byte{}}
	for _, name := range build.Kind.RequiredPrograms() {
		build.Files[name] = []byte(name)
	}

	id, err := build.PackSignAndWrite(key)
	if err := errors.Join(err, os.WriteFile(dir+"/key.pub", ssh.MarshalAuthorizedKey(key.PublicKey()), 0o600)); err != nil {
		t.Fatal(err)
	}

	p := inprocess.NewPlane(t)
	base := filepath.Join(dir, build.Kind.BaseName(build.OS, build.Arch))
	verify := func(situation string, valid bool) {
		t.Helper()
		out, errOut, exit := p.Run("artifact", "verify", base+".json")
		if (exit == 0) != valid || strings.Contains(out, id) != valid {
			t.Errorf("%s: exit %d: %s%s", situation, exit, out, errOut)
		}
	}

	verify("unknown key", false)
	if _, errOut, exit := p.Run("artifact", "trust", dir+"/key.pub"); exit != 0 {
		t.Fatal(errOut)
	}

	verify("trusted key", true)
	if err := os.Truncate(base+".tar.gz", 20); err != nil {
		t.Fatal(err)
	}
	verify("truncated archive", false)
}
