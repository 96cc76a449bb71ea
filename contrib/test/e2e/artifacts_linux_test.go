//go:build integration

package e2e

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"sync"

	"fleet.example/fleet/core/protocol/wire"
)

// signedBuild is a copy of the built artifact with another agentd. It is signed with a key that
// the operator trusts.
type signedBuild struct {
	dir string // value for FLEET_ARTIFACT_DIR
	id  string
}

// otherArtifact builds and signs an artifact whose agentd is the program at the given path.
func (w *world) otherArtifact(name, agentd string) signedBuild {
	w.t.Helper()
	key := filepath.Join(w.dir, "artifact-key")
	if _, err := os.Stat(key); err != nil {
		w.sys("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key)
		w.must("fleet", "artifact", "trust", key+".pub")
	}
	return w.otherArtifactBy(name, agentd, key)
}

// packedBuild is an artifact without its signature.
type packedBuild struct {
	id                string
	archive, manifest []byte
}

// packedBuilds holds a packedBuild for each version and agentd, because packing takes seconds and is reproducible.
var packedBuilds sync.Map

// otherArtifactBy is like otherArtifact, with the given key. The files belong to this test, which may change them.
func (w *world) otherArtifactBy(name, agentd, key string) signedBuild {
	w.t.Helper()
	read := func(path string) []byte {
		content, err := os.ReadFile(path)
		w.check(err)
		return content
	}

	out := filepath.Join(w.dir, name)
	base := filepath.Join(out, "fleet-agent-linux-"+runtime.GOARCH)
	input := fmt.Sprintf("%s %s %x", w.bin, name, sha256.Sum256(read(agentd)))
	known, ok := packedBuilds.Load(input)
	if !ok {
		built := w.packArtifact(name, agentd, key)
		packedBuilds.Store(input, packedBuild{built.id, read(base + ".tar.gz"), read(base + ".json")})
		return built
	}

	packed := known.(packedBuild)
	w.check(os.Mkdir(out, 0o755))
	w.check(os.WriteFile(base+".tar.gz", packed.archive, 0o644))
	w.check(os.WriteFile(base+".json", packed.manifest, 0o644))
	w.sys("ssh-keygen", "-q", "-Y", "sign", "-n", wire.NamespaceArtifact, "-f", key, base+".json")
	return signedBuild{out, packed.id}
}

func (w *world) packArtifact(name, agentd, key string) signedBuild {
	w.t.Helper()
	in := filepath.Join(w.dir, name+"-programs")
	if err := os.Mkdir(in, 0o755); err != nil {
		w.t.Fatal(err)
	}

	w.sys("tar", "-xzf", filepath.Join(bin, "artifacts", "fleet-agent-linux-"+runtime.GOARCH+".tar.gz"), "-C", in)
	w.sys("install", "-m", "755", agentd, filepath.Join(in, "agentd"))
	out := filepath.Join(w.dir, name)
	answer := w.must("fleet", "artifact", "build", in, "--os", "linux", "--arch", runtime.GOARCH, "--as", name,
		"--sign-key", key, "--out", out, "--json")

	var built struct{ ID string }
	if err := json.Unmarshal([]byte(answer), &built); err != nil || built.ID == "" {
		w.t.Fatalf("want an artifact with an ID, got %s: %v", answer, err)
	}

	return signedBuild{out, built.ID}
}
