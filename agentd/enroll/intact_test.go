package enroll

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"fleet.example/fleet/core/install/artifact"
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
		files := []artifact.File{{Path: "agentd", Size: 5, SHA256: artifact.ID([]byte("agent"))}, {Path: "link", Link: "agentd"}}
		b := &Bundle{ID: artifact.ID([]byte("signed")), manifest: &artifact.Manifest{Files: files}}
		if err := b.intact(dir); (err == nil) != (name == "intact") {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
