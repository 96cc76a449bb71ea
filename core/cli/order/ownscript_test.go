package order

import (
	"strings"
	"testing"

	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/workstation/upkeep"
)

func TestOnlyExactlyOwnScriptIsLeftOut(t *testing.T) {
	shown := func(script string) string {
		return titledCommand("title", upkeep.ShellOrder(script, "list", "", "signers sync", "7").Argv)
	}
	if got := shown(install.SyncSignersOrder); got != "(title) agentd signers sync" {
		t.Error(got)
	}
	if got := shown(install.SyncSignersOrder + "; other"); !strings.Contains(got, "other") {
		t.Error(got)
	}
}
