package workspace

import (
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestWorkspaceMovesWithDataDirectory(t *testing.T) {
	w := newTestManager(t)
	w.Dir = w.dir + "/old/data/workspaces"
	w.create(wire.WorkspaceRequest{Name: "usual"})
	w.create(wire.WorkspaceRequest{Name: "rooted", RootDir: w.dir + "/root"})
	w.sh("mv old new; mkdir new/data/workspaces/rooted")
	w.Dir = w.dir + "/new/data/workspaces"
	for name, want := range map[string]string{"usual": w.Dir + "/usual", "rooted": w.dir + "/root/rooted"} {
		if got, err := w.Get(name); err != nil || got.Path != want {
			t.Errorf("%s: Get: got %+v, error %v; want Path = %v and no error", name, got, err, want)
		}
	}
}
