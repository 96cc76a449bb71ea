package workspace

import (
	"errors"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

func (w *testManager) removeOrKeep(name string) *wire.WorkspaceRemoved {
	w.t.Helper()
	done, err := w.Remove(w.t.Context(), name, wire.RemoveWorkspaceRequest{}, func() (int, error) { return 0, nil }, func() error { return nil })
	if err != nil {
		w.t.Fatal(err)
	}
	return done
}

func TestRemoveKeepsWorkThatExistsNowhereElse(t *testing.T) {
	w := newTestManager(t).withRefs().withSubmodule()
	const commit = " git commit -q --allow-empty -m mine "
	const ignore = "echo deep >>.git/info/exclude && mkdir -p deep/er && "
	for name, c := range map[string]struct {
		work, cleanup string
		kept          bool
	}{
		"nothing":            {work: "true"},
		"ignored":            {ignore + "touch deep/er/cache", "", true},
		"ignored-file":       {"echo .env >>.git/info/exclude && touch .env", "", true},
		"ignored-in-new-dir": {"echo '*.db' >>.git/info/exclude && mkdir var && touch var/dev.db", "", true},
		"ignored-in-lib":     {"cd lib && echo .env >>$(git rev-parse --git-path info/exclude) && touch .env", "", true},
		"empty-ignored-dir":  {work: ignore + "true"},
		"cleanup-cleans":     {work: ignore + "touch deep/er/cache", cleanup: "git clean -qfdX"},
		"amended-and-pushed": {work: "echo 0 >file &&" + commit + "-a &&" + commit + "--amend -m again && git push -q origin HEAD:amended"},
		"cleanup-pushes":     {work: "echo 1 >file &&" + commit + "-a", cleanup: "git push -q origin HEAD:saved"},
		"push-fails":         {commit, "git push -q nowhere; true", true},
		"cleanup-writes":     {"true", "touch report", true},
		"untracked":          {"git config status.showUntrackedFiles no && touch new", "", true},
		"assumed-unchanged":  {"git update-index --assume-unchanged file && echo 3 >file", "", true},
		"skipped":            {"git update-index --skip-worktree file && echo 3 >file", "", true},
		"stash":              {"echo 3 >file && git stash -q", "", true},
		"tag":                {commit + "&& git tag mine && git reset -q HEAD~", "", true},
		"note":               {"git notes add -m mine", "", true},
		"left-detached":      {"git checkout -q --detach &&" + commit + "&& git checkout -q main", "", true},
		"worktree":           {ignore + "git worktree add -q deep/er/w && touch deep/er/w/new", "", true},
		"outer-worktree":     {"git worktree add -q ../../outer", "", true},
		"left-in-worktree":   {ignore + "git worktree add -q --detach deep/w && cd deep/w &&" + commit + "&& git checkout -qb z main", "", true},
		"clean-worktree":     {work: ignore + "git worktree add -q deep/w"},
		"dropped-submodule":  {work: "git rm -q lib &&" + commit + "&& git push -q origin HEAD:dropped"},
		"nested":             {ignore + "cd deep/er && git init -q &&" + commit, "", true},
		"bare":               {ignore + "git clone -q --bare . deep/er/b", "", true},
		"submodule-file":     {"touch lib/new", "", true},
		"removed-submodule":  {"(cd lib && git checkout -qb mine &&" + commit + ") && git submodule -q deinit -f lib", "", true},
		"empty-submodule":    {"git submodule -q deinit lib && touch lib/new", "", true},
		"damaged":            {"rm .git/HEAD", "", true},
		"no-git":             {"rm -rf .git lib", "", true},
	} {
		path := w.create(wire.WorkspaceRequest{Name: name, Repos: []wire.WorkspaceRepo{{URL: w.repo}}, CleanupScript: c.cleanup}).Path
		w.sh("cd " + path + " && " + c.work)
		done := w.removeOrKeep(name)
		if kept := done.KeptDir != nil && mayExist(done.KeptDir.Path+"/file"); kept != c.kept || mayExist(path) {
			t.Errorf("%s: Remove: got %+v, want the workspace gone and only unsaved work and ignored files kept", name, done)
		} else if kept && done.KeptDir.OnlyIgnoredFiles != strings.HasPrefix(name, "ignored") {
			t.Errorf("%s: got OnlyIgnoredFiles %t", name, done.KeptDir.OnlyIgnoredFiles)
		}
	}

	w.sh("git -C outer status && git -C workspaces/.worktree@*/deep/er/w status")
	w.create(wire.WorkspaceRequest{Name: "two", Repos: []wire.WorkspaceRepo{{URL: w.repo}, {URL: w.repo, Branch: "other", Dir: "api"}}})
	w.sh("rm -rf workspaces/two/api/.git")
	if w.removeOrKeep("two").KeptDir == nil {
		t.Error("the files of a former checkout are gone")
	}
}

func TestInterruptedRemovalStillListsTheWork(t *testing.T) {
	w := newTestManager(t)
	for range 2 {
		w.sh("touch " + w.create(wire.WorkspaceRequest{Name: "a"}).Path + "/notes")
		w.Remove(t.Context(), "a", wire.RemoveWorkspaceRequest{}, func() (int, error) { return 0, nil }, func() error { return errors.New("stopped") })
		w.removeOrKeep("a")
	}

	kept := w.ListKept()
	if len(kept) != 2 {
		t.Fatalf("ListKept: got %+v, want 2 entries", kept)
	}

	if _, err := w.Create(t.Context(), wire.WorkspaceRequest{Name: "b", RootDir: kept[0].Path}); code(err) != wire.CodeConflict {
		t.Errorf("a workspace inside kept work: %v", err)
	}
	if err := w.DeleteKept(kept[0].Name); err != nil || mayExist(kept[0].Path) || !mayExist(kept[1].Path+"/notes") {
		t.Errorf("DeleteKept(kept[0].Name): got error %v, %+v; want only the first kept directory removed", err, w.ListKept())
	}
}

func TestKeptWorkGoesWhenItIsOldOrTheDiskIsLow(t *testing.T) {
	w := newTestManager(t)
	const day = 24 * time.Hour
	for name, c := range map[string]struct {
		size  string
		age   time.Duration
		disk  diskSpace
		stays bool
	}{
		"recent":       {"2000000", 13 * day, diskSpace{5 << 30, 99 << 30}, true},
		"old":          {"1", 15 * day, diskSpace{5 << 30, 99 << 30}, false},
		"low":          {"2000000", 2 * day, diskSpace{500 << 20, 99 << 30}, false},
		"low-and-new":  {"2000000", 2 * time.Hour, diskSpace{500 << 20, 99 << 30}, true},
		"full":         {"2000000", 2 * time.Hour, diskSpace{1 << 20, 99 << 30}, false},
		"full-and-new": {"2000000", 0, diskSpace{1 << 20, 99 << 30}, true},
		"frees-little": {"1", 2 * day, diskSpace{1 << 20, 99 << 30}, true},
		"small-disk":   {"2000000", 2 * day, diskSpace{500 << 20, 1 << 30}, true},
		"unknown-disk": {"2000000", 2 * day, diskSpace{}, true},
	} {
		w.sh("head -c " + c.size + " /dev/urandom >" + w.create(wire.WorkspaceRequest{Name: name}).Path + "/notes")
		kept := w.removeOrKeep(name).KeptDir
		w.sweepKept(t.Context(), time.Now().Add(c.age), func(string) diskSpace { return c.disk })
		if mayExist(kept.Path) != c.stays {
			t.Errorf("%s: want stays = %v", name, c.stays)
		}
	}
}

func TestIgnoredFilesGoBeforeUnsavedWork(t *testing.T) {
	w := newTestManager(t).withRefs()
	keep := func(name, script string) string {
		path := w.create(wire.WorkspaceRequest{Name: name, Repos: []wire.WorkspaceRepo{{URL: w.repo}}}).Path
		w.sh("cd " + path + " && head -c 2000000 /dev/urandom >large && " + script)
		return w.removeOrKeep(name).KeptDir.Path
	}
	unsaved := keep("unsaved", "true")
	w.sh("touch -t " + time.Now().Add(-72*time.Hour).Format("200601021504") + " workspaces/.records/unsaved@*")
	ignored := keep("ignored", "echo large >>.git/info/exclude")

	roomy, full := diskSpace{5 << 30, 99 << 30}, diskSpace{1 << 20, 99 << 30}
	w.sweepKept(t.Context(), time.Now(), func(string) diskSpace { return roomy })
	if !mayExist(ignored) {
		t.Fatal("the ignored files are gone although the disk has room")
	}

	w.sweepKept(t.Context(), time.Now(), func(string) diskSpace {
		if mayExist(ignored) {
			return full
		}
		return roomy
	})
	if mayExist(ignored) || !mayExist(unsaved) {
		t.Errorf("got %+v, want only the older, unsaved work", w.ListKept())
	}
}
