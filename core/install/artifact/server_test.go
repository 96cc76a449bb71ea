package artifact

import (
	"crypto/ed25519"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/fault"
)

func TestServerArtifact(t *testing.T) {
	key, err := ssh.NewSignerFromKey(ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)))
	if err != nil {
		t.Fatal(err)
	}

	dirs, trusted := []string{t.TempDir(), t.TempDir()}, Signers{key.PublicKey()}
	build := Build{Kind: ForServer, OS: "linux", Arch: "arm64", Version: "1", OutDir: dirs[1], Files: map[string][]byte{Planed: []byte("plane")}}
	if _, err := build.PackSignAndWrite(key); err == nil {
		t.Error("packed an artifact without depotd")
	}

	build.Files[Depotd] = []byte("depot")
	if _, err := build.PackSignAndWrite(key); err != nil {
		t.Fatal(err)
	}

	found, err := FindServer(dirs, "linux", "arm64", trusted)
	if err != nil {
		t.Fatal(err)
	}

	if unpacked, err := found.UnpackInMemory(); string(unpacked.Files[Planed]) != "plane" {
		t.Errorf("got %q, %v", unpacked.Files, err)
	}
	if _, err := FindServer(dirs, "linux", "arm64", nil); fault.CodeOf(err) != CodeRefused {
		t.Errorf("with an untrusted key: %v", err)
	}
	if _, err := Open(filepath.Join(dirs[1], "fleet-server-linux-arm64.json"), trusted); fault.CodeOf(err) != CodeRefused {
		t.Errorf("as an agent: %v", err)
	}

	for arch, hint := range map[string]string{"amd64": "make server-linux-amd64", "s390x": "the fleet-plane package"} {
		if _, err := FindServer(dirs, "linux", arch, trusted); err == nil || !strings.Contains(fault.Of(err).Hint, hint) {
			t.Errorf("%s: FindServer: got %v, want an error with hint containing %q", arch, err, hint)
		}
	}
}
