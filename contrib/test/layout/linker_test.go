//go:build lint

package layout

import (
	"os/exec"
	"testing"
)

// The linker's flag -X ignores a variable that does not exist, so a rename would silently leave the default.
func TestVariablesThatTheLinkerSetsExist(t *testing.T) {
	for variable, dirs := range map[string][]string{
		"version":        {"cmd/fleet", "cmd/fleet-host", "cmd/fleet-plugins", "cmd/agentd", "cmd/planed", "cmd/depotd"},
		"artifactSigner": {"cmd/fleet-host"},
		"SystemRoot":     {"core/system/clipath"},
	} {
		for _, dir := range dirs {
			declaration := `^(var |\s)` + variable + `\s+(string|= ")`
			if exec.Command("git", "-C", "../../..", "grep", "-qE", declaration, "--", dir+"/*.go", ":!*_test.go").Run() != nil {
				t.Errorf("%s has no string variable %s for -X", dir, variable)
			}
		}
	}
}
