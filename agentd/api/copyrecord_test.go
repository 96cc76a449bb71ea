package api

import (
	"bytes"
	"encoding/json"
	"maps"
	"os"
	"testing"

	"fleet.example/fleet/agentd/activitylog"
	"fleet.example/fleet/core/protocol/filecopy"
	"fleet.example/fleet/core/protocol/wire"
)

func TestInterruptedGroupRecordsEachItemsResult(t *testing.T) {
	group := &wire.TreeGroup{}
	for _, name := range []wire.Bytes{"arrived", "missing", "interrupted", "unsent"} {
		group.Members = append(group.Members, wire.TreeMember{DestName: name, SourcePath: "/" + name})
	}

	log := &activitylog.Recorder{Path: t.TempDir() + "/activity"}
	record := beginCopyActivity(t.Context(), log, wire.TreeRequest{Op: wire.TreeSend, SourceGroup: group}, nil)
	record.recordItemState("arrived", filecopy.ItemBegun)
	record.recordItemState("missing", filecopy.ItemRefused)
	record.recordItemState("interrupted", filecopy.ItemBegun)
	record.recordItemState("arrived", filecopy.ItemFinished)
	record.endOpenEntries(false)

	lines, err := os.ReadFile(log.Path)
	if err != nil {
		t.Fatal(err)
	}
	paths, got := map[string]string{}, map[string]string{}
	for line := range bytes.Lines(lines) {
		var a wire.Activity
		if err := json.Unmarshal(line, &a); err != nil {
			t.Fatal(err)
		}
		if a.Argv != nil {
			paths[a.SessionOrCopyID] = a.Argv[1]
		}
		got[paths[a.SessionOrCopyID]] += a.Result
	}

	if want := map[string]string{"/arrived": "ok", "/missing": "failed", "/interrupted": "failed"}; !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
