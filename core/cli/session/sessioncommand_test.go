package session

import (
	"testing"

	"fleet.example/fleet/core/cli/support/agentmaint"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/text/assignments"
	"fleet.example/fleet/core/workstation/batch"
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

func TestMaskedSessionsKeepOwnScriptsRecognizable(t *testing.T) {
	masked := wire.Session{Argv: assignments.Mask(reach.ShellArgv("PGPASSWORD=secret psql"))}
	if got, want := unwrappedCommandLine(masked), "PGPASSWORD=*** psql"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}

	for _, script := range []string{
		reach.SFTPScript, string(batch.StdinScriptCommand(nil, nil)[2]), install.SyncSignersOrder, install.RemoveSignersOrder,
		agentmaint.AgentdScript, agentmaint.UpdateScript, agentmaint.InstalledUpdateScript, agentmaint.RollbackScript, agentmaint.AddSignersScript,
	} {
		if got := assignments.Mask([]string{"/bin/sh", "-c", script})[2]; got != script {
			t.Errorf("the agent records one of fleet's scripts as:\n%s", got)
		}
	}
}
