package session

import "testing"

func TestRshOptionTurnsForwardingOff(t *testing.T) {
	on, off := sshAgentFlag{forward: true, set: true}, sshAgentFlag{set: true}
	for option, want := range map[string]sshAgentFlag{
		"ForwardAgent=no":      off,
		`forwardagent "No"`:    off,
		"ForwardAgent = false": off,
		"IdentityAgent=none":   off,
		"ForwardAgent=yes":     on,
		"ForwardX11=no":        on,
	} {
		opts := rshOptions{sshOptions: []string{"User=ops", option}, sshAgent: on}
		if got := opts.sshAgentForwarding(); got != want {
			t.Errorf("-A -o %s: %+v, want %+v", option, got, want)
		}
	}
}
