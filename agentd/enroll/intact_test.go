package enroll

import (
	"crypto/ed25519"
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/system/agentpath"
)

func TestInstalledVersionMustMatchManifest(t *testing.T) { // R3
	for name, c := range map[string]struct {
		content, link, manifest string
		mode                    os.FileMode
	}{
		"intact":         {"agent", "agentd", "signed", 0o755},
		"other content":  {"other", "agentd", "signed", 0o755},
		"other link":     {"agent", "other", "signed", 0o755},
		"other manifest": {"agent", "agentd", "other", 0o755},
		"group-writable": {"agent", "agentd", "signed", 0o775},
	} {
		dir := t.TempDir()
		err := errors.Join(
			os.WriteFile(dir+"/agentd", []byte(c.content), 0o600),
			os.Chmod(dir+"/agentd", c.mode),
			os.Symlink(c.link, dir+"/link"),
			os.WriteFile(filepath.Join(dir, artifact.ManifestFile), []byte(c.manifest), 0o600),
		)
		if err != nil {
			t.Fatal(err)
		}

		files := []artifact.File{{Path: "agentd", Size: 5, SHA256: artifact.ID([]byte("agent"))}, {Path: "link", LinkTarget: "agentd"}}
		b := &Bundle{ArtifactID: artifact.ID([]byte("signed")), manifest: &artifact.Manifest{Files: files}}
		if err := b.verifyDir(dir); (err == nil) != (name == "intact") {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestCurrentVersionIsIntactOnlyIfUnalteredAndTrusted(t *testing.T) { // R3, R4
	tier.NeedLinux(t) // an artifact for macOS needs real programs
	build := artifact.Build{OS: runtime.GOOS, Arch: runtime.GOARCH, Version: "1", Files: map[string][]byte{artifact.Probes: nil}}
	if !artifact.SupportedPlatform(build.OS, build.Arch) {
		t.Skip("there is no agent for this platform")
	}

	for _, name := range build.Kind.RequiredPrograms() {
		build.Files[name] = []byte(name)
	}

	key, keyErr := ssh.NewSignerFromKey(ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)))
	packed, err := build.Pack()
	if err := errors.Join(keyErr, err); err != nil {
		t.Fatal(err)
	}

	signed, err := packed.SignedWith(key)
	if err != nil {
		t.Fatal(err)
	}

	data := t.TempDir()
	version := artifact.VersionDir(data, signed.ID)
	if err := errors.Join(os.MkdirAll(version, 0o700), os.Symlink(version, filepath.Join(data, agentpath.CurrentLink))); err != nil {
		t.Fatal(err)
	}

	write := func(dir, name string, content []byte) {
		if err := os.WriteFile(filepath.Join(dir, name), content, 0o600); err != nil {
			t.Fatal(err)
		}
	}

	check := func(situation string, unaltered, intact bool) {
		if IsCurrentUnaltered(data) != unaltered || IsCurrentSignedAndIntact(data) != intact {
			t.Errorf("%s: got unaltered %t, intact %t", situation, IsCurrentUnaltered(data), IsCurrentSignedAndIntact(data))
		}
	}

	for name, content := range build.Files {
		write(version, name, content)
	}

	write(version, artifact.ManifestFile, signed.ManifestBytes)
	write(version, artifact.SignatureFile, signed.Signature)
	check("unknown key", true, false)
	write(data, ArtifactSignersFile, ssh.MarshalAuthorizedKey(key.PublicKey()))
	check("trusted key", true, true)
	write(version, "agentd", []byte("AGENTD"))
	check("altered program", false, false)
}
