package agent

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"fleet.example/fleet/agentd/login"
	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/protocol/wire"
)

func TestLostGroupBlocksAndGainedGroupWarns(t *testing.T) { // R33
	tier.NeedLinux(t)
	const other, added = 1999999998, 1999999999 // this process has neither
	own := os.Getegid()

	bin := t.TempDir()
	if err := os.WriteFile(filepath.Join(bin, "id"), []byte("#!/bin/sh\necho $ACCOUNT_GROUPS\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", bin)

	for groups, want := range map[string]string{
		fmt.Sprint(own, other):        "",
		fmt.Sprint(own, other, added): wire.SeverityWarn,
		fmt.Sprint(other):             wire.SeverityBlock,
	} {
		t.Setenv("ACCOUNT_GROUPS", groups)
		a := &Agent{groupWatcher: &login.GroupWatcher{AccountGroupsAtStart: []int{own, other}}}
		a.groupWatcher.RefreshDifference(t.Context())

		got := ""
		if b := a.groupsChangedBlocker(); b != nil {
			got = b.Severity
		}
		if got != want {
			t.Errorf("groups %s: got severity %q, want %q", groups, got, want)
		}
	}
}
