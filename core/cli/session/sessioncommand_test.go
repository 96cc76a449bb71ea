package session

import (
	"testing"

	"fleet.example/fleet/core/cli/support/agentmaint"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/reach"
)

func TestSessionsOmitOwnScripts(t *testing.T) {
	shell := func(order string, args ...string) wire.Session {
		return wire.Session{OrderID: order, Argv: append([]string{"/bin/sh", "-c"}, args...)}
	}

	for want, s := range map[string]wire.Session{
		"uptime | wc":            shell("", reach.LoginShellScript, "sh", "uptime | wc"),
		"meeting":                {OrderID: "o_1", RelayPerson: "dana", Argv: []string{"/data/fleet-plugins", wire.RelaySubcommand}},
		"agentd restart":         shell("o_1", agentmaint.AgentdScript, "agentd", "restart"),
		"agentd signers sync":    shell("o_1", install.SyncSignersOrder, "agentd", "a long list", "", "signers sync"),
		"agentd update a.json":   shell("o_1", agentmaint.UpdateScript, "agentd", "a.json"),
		"/bin/sh -c id agentd x": shell("o_1", "id", "agentd", "x"),
		"/bin/sh -c 'rm x'":      shell("o_1", "rm x"),
		"/bin/sh -c id agentd":   shell("", "id", "agentd"),
	} {
		if got := unwrappedCommandLine(s); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
