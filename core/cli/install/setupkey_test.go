package install

import (
	"strings"
	"testing"

	"fleet.example/fleet/core/ssh/sshconfig"
)

func TestAdviceForHostWithOwnAgent(t *testing.T) {
	for socket, want := range map[string]bool{"/run/vault.sock": true, "": false} {
		if got := identityAgentAdvice(&sshconfig.Config{IdentityAgent: socket, IdentityAgentSet: true}); strings.Contains(got, "Host fleet.invalid") != want {
			t.Errorf("IdentityAgent %q: got %q, want advice = %v", socket, got, want)
		}
	}
}
