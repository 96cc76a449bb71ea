package install

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/hostshell"
)

func TestInstallationIsFoundAfterMachineIDChanges(t *testing.T) { // R6
	for lastHost, want := range map[string]bool{"box": true, "neighbor": false} {
		facts := &hostshell.Facts{GOOS: "linux", User: "app", UID: 1000, Home: t.TempDir(), HostName: "box", OSMachineID: strings.Repeat("b", 32)}
		last := agentpath.Host{OSMachineIDDigest: agentpath.OSMachineIDDigest(strings.Repeat("a", 32)), Name: lastHost}
		data := filepath.Join(facts.Home, ".local/share/fleet-agent", last.OSMachineIDDigest)
		err := errors.Join(
			os.MkdirAll(data, 0o700),
			os.WriteFile(filepath.Join(data, agentpath.InstallationFile), nil, 0o600),
			os.WriteFile(filepath.Join(data, agentpath.LastHostFile), last.FileContent(), 0o600),
		)
		if err != nil {
			t.Fatal(err)
		}

		sites, err := findInstallLocations(t.Context(), hostshell.Local{}, facts, "")
		if got := sites.DirsByScope[agentpath.ScopeUser].Data; err != nil || (got == data) != want {
			t.Errorf("%s last ran the agent in %s: got %s, error %v", lastHost, data, got, err)
		}
	}
}
