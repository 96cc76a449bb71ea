package workspace

import (
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/core/protocol/wire"
)

func TestCleanRunsTheScriptAndKeepsTheFiles(t *testing.T) {
	w := newTestManager(t)
	path := w.create(wire.WorkspaceRequest{Name: "a", CleanupScript: "mkdir cleaned"}).Path
	clean := func(sessions int) error {
		_, err := w.RunCleanupScript(t.Context(), "a", nil, func() (int, error) { return sessions, nil })
		return err
	}

	if err := clean(1); code(err) != wire.CodeWorkspaceBusy {
		t.Errorf("beside a session: %v", err)
	}
	if err := clean(0); err != nil {
		t.Fatal(err)
	}
	if err := clean(0); code(err) != wire.CodeWorkspaceFailed || !strings.Contains(err.Error(), "mkdir") {
		t.Errorf("with a script that fails: %v", err)
	}

	if _, err := os.Stat(path + "/cleaned"); err != nil {
		t.Error(err)
	}
	if err := w.enter("a"); err != nil {
		t.Error(err)
	}
}

func TestUnsavedCountsWorkThatOnlyTheWorkspaceHas(t *testing.T) {
	w := newTestManager(t)
	path := w.create(wire.WorkspaceRequest{Name: "a", Repos: []wire.WorkspaceRepo{{URL: w.repo}, {URL: w.repo, Dir: "lib"}}}).Path
	expect := func(want ...wire.UnsavedCheckout) {
		t.Helper()
		got, err := w.ListUnsavedWork(t.Context(), "a")
		if err != nil || !slices.Equal(got.Checkouts, want) {
			t.Fatalf(`Unsaved("a"): got %+v, error %v; want Checkouts %v and no error`, got, err, want)
		}
	}

	expect()
	w.sh(`cd workspaces/a && touch new && cd lib && git checkout -q -b topic && git commit -q --allow-empty -m mine &&
		git checkout -q main && echo three >file && git stash -q`)
	expect(wire.UnsavedCheckout{Path: path, UncommittedFiles: 1}, wire.UnsavedCheckout{Path: path + "/lib", UnpushedCommits: 1, Stashes: 1})
}

func TestBackgroundProcessOfAScriptCanWrite(t *testing.T) {
	w := newTestManager(t)
	const server = `(until [ -e go ]; do [ -d "$FLEET_WORKSPACE_PATH" ] || exit; sleep 0.05; done; echo log && touch alive) &`
	path := w.create(wire.WorkspaceRequest{Name: "a", PrepareScript: server}).Path
	if err := w.enter("a"); err != nil {
		t.Fatal(err)
	}

	w.sh("touch workspaces/a/go")
	alive := func() bool {
		_, err := os.Stat(path + "/alive")
		return err == nil
	}
	if !programs.Await(time.Minute, alive) {
		t.Error("the background process has died")
	}
}
