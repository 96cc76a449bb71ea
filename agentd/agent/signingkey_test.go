package agent

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/machinekey"
	"fleet.example/fleet/core/system/agentpath"
)

func TestSigningKeyLastsAsLongAsInstallation(t *testing.T) {
	data := t.TempDir()
	write := func(name, content string) {
		if err := os.WriteFile(filepath.Join(data, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	load := func() machinekey.Public {
		if _, err := RepairDataFiles(data); err != nil {
			t.Fatal(err)
		}
		if err := ensureSigningKey(data); err != nil {
			t.Fatal(err)
		}
		key, err := LoadSigningKey(data)
		if err != nil {
			t.Fatal(err)
		}
		return key.Public()
	}

	write(agentpath.InstallationFile, strings.Repeat("ab", 16))
	first := load()
	if load() != first {
		t.Error("a restart has changed the key")
	}

	write(agentpath.SigningKeyFile, "")
	if load() != first {
		t.Error("the key has not come back from its copy")
	}

	write(agentpath.InstallationFile, strings.Repeat("cd", 16))
	if load() == first {
		t.Error("another installation has the same key")
	}
}
