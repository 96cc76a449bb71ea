package order

import (
	"fmt"
	"strings"
	"testing"

	"fleet.example/fleet/core/cli/support/agentmaint"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/protocol/wire"
)

func TestOnlyExactlyOwnScriptIsLeftOut(t *testing.T) {
	shown := func(script string) string {
		return titledCommand("title", agentmaint.ShellOrder(script, "list", "", "signers sync", "7").Argv)
	}
	if got := shown(install.SyncSignersOrder); got != "(title) agentd signers sync" {
		t.Errorf(`shown(install.SyncSignersOrder): got %q, want "(title) agentd signers sync"`, got)
	}
	if got := shown(install.SyncSignersOrder + "; other"); !strings.Contains(got, "other") {
		t.Errorf(`shown: got %q, want text containing "other"`, got)
	}
}

func TestListNamesFetchesAndConnections(t *testing.T) {
	paths := []wire.Exact{"/srv/a"}
	for want, o := range map[string]wire.OrderRecord{
		"true":                          {Kind: wire.KindRun, Argv: []wire.Exact{"true"}},
		"(fetch /srv/a)":                {Kind: wire.KindRun, Argv: []wire.Exact{"true"}, FetchPaths: paths},
		"dump (fetch /srv/a)":           {Kind: wire.KindRun, Argv: []wire.Exact{"dump"}, FetchPaths: paths},
		"(connection, such as a shell)": {Kind: wire.KindRelay, IsRelay: true, Exit: new(143)},
	} {
		if row := fmt.Sprint(orderGrid([]wire.OrderRecord{o}, o.SubmittedAt.Time)); !strings.Contains(row, "{"+want) || strings.Contains(row, "143") {
			t.Errorf("want %s: %s", want, row)
		}
	}
}
