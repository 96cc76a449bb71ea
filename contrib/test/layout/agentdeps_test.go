//go:build lint

package layout

import (
	"os/exec"
	"strings"
	"testing"
)

// agentd-shim is started for every session, so each linked package costs time and memory
// every time.
func TestSessionHostLinksNoHeavyPackages(t *testing.T) {
	out, err := exec.Command("go", "list", "-deps", "fleet.example/fleet/cmd/agentd-shim").Output()
	if err != nil {
		t.Fatal(err)
	}

	for p := range strings.Lines(string(out)) {
		p = strings.TrimSpace(p)
		switch {
		case p == "net/http", p == "crypto/tls", p == "crypto/x509", strings.HasPrefix(p, "google.golang.org/"),
			strings.Contains(p, "hclog"), strings.Contains(p, "urfave"), strings.Contains(p, "/planed"):
			t.Errorf("agentd-shim links %s", p)
		}
	}
}

// agentd links x/crypto/ssh to verify the signature of its artifact. It needs neither SSH
// sessions nor plugins.
func TestAgentLinksNoPluginRuntime(t *testing.T) {
	out, err := exec.Command("go", "list", "-deps", "fleet.example/fleet/cmd/agentd").Output()
	if err != nil {
		t.Fatal(err)
	}

	for p := range strings.Lines(string(out)) {
		p = strings.TrimSpace(p)
		// These have only numbers and texts, which agentd shares with the probe.
		if p == "fleet.example/fleet/plugins/sdk/floor" || p == "fleet.example/fleet/plugins/sdk/timesync" {
			continue
		}
		if strings.HasPrefix(p, "google.golang.org/") || strings.Contains(p, "x/crypto/ssh/agent") ||
			strings.Contains(p, "pkg/sftp") || strings.Contains(p, "go-plugin") ||
			strings.HasPrefix(p, "fleet.example/fleet/planed") || strings.HasPrefix(p, "fleet.example/fleet/plugins") {
			t.Errorf("agentd links %s", p)
		}
	}
}
