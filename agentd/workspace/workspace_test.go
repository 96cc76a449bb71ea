package workspace

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/agentd/account"
	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/protocol/wire"
)

type testManager struct {
	*Manager
	t    *testing.T
	dir  string
	repo string // a bare repository with the branches `main` and `other`
}

func newTestManager(t *testing.T) *testManager {
	t.Helper()
	if _, err := exec.LookPath("git"); err != nil {
		t.Skip("git is not installed")
	}

	dir := t.TempDir()
	home := filepath.Join(dir, "home")
	if err := os.Mkdir(home, 0o700); err != nil {
		t.Fatal(err)
	}

	w := &testManager{t: t, dir: dir, repo: filepath.Join(dir, "repo.git")}
	w.Manager = &Manager{Dir: filepath.Join(dir, "workspaces"), Account: account.Account{Name: "dana", UID: os.Getuid(), Home: home, Shell: "/bin/sh"},
		Getenv: func(k string) string {
			if k == "PATH" {
				return os.Getenv("PATH")
			}
			return ""
		}, Umask: 0o027, Log: hclog.NewNullLogger()}

	w.sh(`git init -q --bare -b main repo.git && git init -q -b main seed && cd seed && echo one >file && git add file &&
		git commit -q -m one && git push -q ../repo.git main && git checkout -q -b other && echo two >file && git commit -q -a -m two && git push -q ../repo.git other`)
	return w
}

func (w *testManager) sh(script string) string {
	w.t.Helper()
	c := exec.Command("/bin/sh", "-c", script)
	c.Dir = w.dir
	c.Env = append(os.Environ(), "HOME="+w.dir, "GIT_CONFIG_NOSYSTEM=1", "GIT_AUTHOR_NAME=d",
		"GIT_AUTHOR_EMAIL=d@x", "GIT_COMMITTER_NAME=d", "GIT_COMMITTER_EMAIL=d@x")
	b, err := c.CombinedOutput()
	if err != nil {
		w.t.Fatalf("%s: the command failed: %v, %s", script, err, b)
	}
	return strings.TrimSpace(string(b))
}

func (w *testManager) checkMode(path string, want os.FileMode) {
	w.t.Helper()
	st, err := os.Lstat(path)
	if err != nil {
		w.t.Fatal(err)
	}
	if st.Mode() != want {
		w.t.Errorf("%s has mode %v, want %v", path, st.Mode(), want)
	}
}

func (w *testManager) create(req wire.WorkspaceRequest) *wire.Workspace {
	w.t.Helper()
	got, err := w.Create(w.t.Context(), req)
	if err != nil {
		w.t.Fatal(err)
	}
	return got
}

// notStarted is the argument of LockAndPrepare for a session that no other request has started.
func notStarted() bool { return false }

func (w *testManager) enter(name string) error {
	w.t.Helper()
	_, leave, err := w.LockAndPrepare(w.t.Context(), name, nil, notStarted)
	if err == nil {
		leave()
	}
	return err
}

func (w *testManager) remove(name string) (*wire.WorkspaceRemoved, error) {
	return w.Remove(w.t.Context(), name, wire.RemoveWorkspaceRequest{DiscardUnsaved: true}, func() (int, error) { return 0, nil }, func() error { return nil })
}

func code(err error) string {
	if e, ok := errors.AsType[*wire.Refusal](err); ok {
		return e.Code
	}
	return ""
}

func TestCreateMakesCheckouts(t *testing.T) {
	w := newTestManager(t)
	got := w.create(wire.WorkspaceRequest{Name: "task", Repos: []wire.WorkspaceRepo{
		{URL: w.repo}, {URL: w.repo, Branch: "other", Dir: "repo-other"}, {URL: w.repo, Branch: "fresh", Dir: "repo-fresh"}}})
	if got.Path != filepath.Join(w.Dir, "task") {
		t.Errorf("workspace path: got %v, want task in the manager's directory", got.Path)
	}

	if s := w.sh("cd " + got.Path +
		" && cat file repo-other/file repo-fresh/file && git branch --show-current && git -C repo-other branch --show-current && git -C repo-fresh branch --show-current && git status --short"); s != "one\ntwo\none\nmain\nother\nfresh" {
		t.Errorf("files and branches: got %q, want clean checkouts of main, other and fresh", s)
	}

	w.checkMode(filepath.Join(got.Path, "file"), 0o640)
	if left := w.sh("ls -A workspaces"); left != ".records\ntask" {
		t.Errorf(`sh("ls -A workspaces"): got %q, want ".records\ntask"`, left)
	}
}

func TestCreateKeepsInheritedSetgid(t *testing.T) {
	tier.NeedLinux(t) // on macOS, new directories do not inherit the bit
	w := newTestManager(t)
	w.sh("mkdir team && chmod 2770 team") // new files inherit the directory's group
	got := w.create(wire.WorkspaceRequest{Name: "shared", RootDir: w.dir + "/team", Repos: []wire.WorkspaceRepo{{URL: w.repo}}})
	w.checkMode(got.Path, os.ModeDir|os.ModeSetgid|0o700)
}

func TestCreateAndEnterKeepChangesInCheckout(t *testing.T) {
	w := newTestManager(t)
	req := wire.WorkspaceRequest{Name: "task", Repos: []wire.WorkspaceRepo{{URL: w.repo, Branch: "mine"}}}
	path := w.create(req).Path
	w.sh("cd " + path + " && echo local >>file && git commit -qam local && echo untracked >new && echo more >>file && git checkout -q -b elsewhere")
	state := func() string {
		return w.sh("cd " + path + " && git rev-parse HEAD && git branch --show-current && git status --short && cat file new")
	}
	before := state()
	w.create(req)
	if err := w.enter("task"); err != nil {
		t.Error(err)
	}

	if after := state(); after != before {
		t.Errorf("before:\n%s\nafter:\n%s", before, after)
	}
}

// Git hosting sites show clone URLs that contain a user name. Such URLs can appear in people's checkouts and in
// workspace records written by older agents. The comparison of two URLs therefore ignores the user name.
func TestUserNameInURLIsIgnored(t *testing.T) {
	w := newTestManager(t)
	path := w.create(wire.WorkspaceRequest{Name: "task", Repos: []wire.WorkspaceRepo{{URL: w.repo}}}).Path
	r, err := w.load("task")
	if err != nil {
		t.Fatal(err)
	}

	for _, url := range []string{"https://dana@git.example/x", "https://git.example/x"} {
		r.Repos[0].URL = url
		if err := w.save(r); err != nil {
			t.Fatal(err)
		}
		for _, origin := range []string{"https://dana@git.example/x", "https://git.example/x"} {
			w.sh("git -C " + path + " remote set-url origin " + origin)
			w.create(wire.WorkspaceRequest{Name: "task", Repos: []wire.WorkspaceRepo{{URL: "https://git.example/x"}}})
			if err := w.enter("task"); err != nil {
				t.Error(err)
			}
		}
	}

	if _, err := w.Create(t.Context(), wire.WorkspaceRequest{
		Name:  "task",
		Repos: []wire.WorkspaceRepo{{URL: "https://git.example/y"}},
	}); code(err) != wire.CodeExists {
		t.Errorf("another repository: %v", err)
	}
}

func TestEnterRefusesChangedCheckout(t *testing.T) {
	w := newTestManager(t)
	req := wire.WorkspaceRequest{Name: "task", Repos: []wire.WorkspaceRepo{{URL: w.repo}}, PrepareScript: "echo ran >>$FLEET_WORKSPACE_PATH/../ran"}
	path := w.create(req).Path
	for name, c := range map[string]struct{ damage, mend, code, says string }{
		"another origin": {"git -C " + path + " remote set-url origin https://elsewhere.example/x",
			"git -C " + path + " remote set-url origin " + w.repo, wire.CodeConflict, "elsewhere"},
		"no origin":    {"git -C " + path + " remote rename origin o", "git -C " + path + " remote rename o origin", wire.CodeConflict, "not of"},
		"no checkout":  {"mv " + path + "/.git aside", "mv aside " + path + "/.git", wire.CodeWorkspaceFailed, "not a checkout"},
		"broken":       {"mv " + path + "/.git/HEAD aside", "mv aside " + path + "/.git/HEAD", "", "checkout"},
		"no directory": {"mv " + path + " aside", "mv aside " + path, wire.CodeWorkspaceFailed, "does not exist"},
	} {
		w.sh(c.damage)
		err := w.enter("task")
		if err == nil || c.code != "" && code(err) != c.code || !strings.Contains(err.Error(), c.says) {
			t.Errorf(`%s: enter("task"): got %v, want the code and message of this case`, name, err)
		}
		w.sh(c.mend)
	}

	if _, err := os.Stat(filepath.Join(w.Dir, "ran")); err == nil {
		t.Error("the prepare script ran")
	}
	if err := w.enter("task"); err != nil {
		t.Error(err)
	}
	if err := w.enter("none"); code(err) != wire.CodeWorkspaceMissing {
		t.Errorf(`enter("none"): got %v, want code wire.CodeWorkspaceMissing`, err)
	}
}

func TestFailedCreateLeavesNothing(t *testing.T) {
	w := newTestManager(t)
	for name, req := range map[string]wire.WorkspaceRequest{
		"no repository": {Name: "task", Repos: []wire.WorkspaceRepo{{URL: w.dir + "/none.git"}}},
		"second fails":  {Name: "task", Repos: []wire.WorkspaceRepo{{URL: w.repo}, {URL: w.dir + "/none.git", Dir: "none"}}},
		"bad branch":    {Name: "task", Repos: []wire.WorkspaceRepo{{URL: w.repo, Branch: "other/"}}},
	} {
		if _, err := w.Create(t.Context(), req); err == nil {
			t.Errorf("%s: the workspace was created", name)
		}
		if left := w.sh("ls -A workspaces workspaces/.records 2>/dev/null || true"); left != "" && left != "workspaces:\n.records\n\nworkspaces/.records:" {
			t.Errorf("%s: left %v", name, left)
		}
	}

	// An existing directory can contain a person's files, so Create refuses it and keeps them.
	w.sh("mkdir -p elsewhere/task && echo mine >elsewhere/task/file")
	if _, err := w.Create(t.Context(), wire.WorkspaceRequest{Name: "task", RootDir: w.dir + "/elsewhere"}); code(err) != wire.CodeExists {
		t.Errorf("Create: got %v, want code wire.CodeExists", err)
	}

	if s := w.sh("cat elsewhere/task/file"); s != "mine" {
		t.Errorf(`sh("cat elsewhere/task/file"): got %q, want "mine"`, s)
	}

	first := wire.WorkspaceRequest{Name: "task", RootDir: w.dir + "/roots/a"}
	w.create(first)
	w.create(first)
	first.RootDir = w.dir + "/roots/b"
	if _, err := w.Create(t.Context(), first); code(err) != wire.CodeExists {
		t.Errorf("with another root: %v", err)
	}

	// If git is missing, a workspace with repositories is refused before anything runs.
	w.Getenv = func(k string) string {
		if k == "PATH" {
			return w.dir
		}
		return ""
	}

	if _, err := w.Create(t.Context(), wire.WorkspaceRequest{
		Name:          "toolless",
		Repos:         []wire.WorkspaceRepo{{URL: w.repo}},
		PrepareScript: "touch " + w.dir + "/ran",
	}); code(err) != wire.CodeToolMissing || !strings.Contains(err.Error(), "git") {
		t.Errorf(`Create: got %v, want code wire.CodeToolMissing and an error containing "git"`, err)
	}
}

// If one workspace were inside another, removing the outer one would delete the files of the inner one. A token for
// the outer one could also read those files.
func TestWorkspacesCannotOverlap(t *testing.T) {
	w := newTestManager(t)
	outer := w.create(wire.WorkspaceRequest{Name: "outer", RootDir: w.dir + "/roots/a"}).Path
	w.sh("ln -s roots/a/outer link")
	for _, root := range []string{outer, outer + "/new/dir", w.dir + "/link", w.dir + "/link/new", w.dir + "/roots/../link"} {
		if _, err := w.Create(t.Context(), wire.WorkspaceRequest{Name: "inner", RootDir: root}); code(err) != wire.CodeConflict {
			t.Errorf("in %s: %v", root, err)
		}
	}

	if left := w.sh("ls -A " + outer); left != "" {
		t.Errorf("%q was created", left)
	}

	w.sh("rm -r roots") // deleted by hand; the record still exists
	if _, err := w.Create(t.Context(), wire.WorkspaceRequest{Name: "roots", RootDir: w.dir}); code(err) != wire.CodeConflict {
		t.Errorf("around: %v", err)
	}
	w.create(wire.WorkspaceRequest{Name: "outer-2", RootDir: w.dir + "/roots/a"}) // beside the other workspace, not in it
}

// If the record of a workspace cannot be read, its path is unknown, and every new workspace could overlap
// with it.
func TestUnreadableWorkspaceRecordPreventsCreation(t *testing.T) {
	w := newTestManager(t)
	w.create(wire.WorkspaceRequest{Name: "one"})
	if err := os.WriteFile(w.recordPath("one"), []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := w.Create(t.Context(), wire.WorkspaceRequest{Name: "two"}); code(err) != wire.CodeWorkspaceFailed ||
		!strings.Contains(err.Error(), "workspace one") {
		t.Errorf(`Create: got %v, want code wire.CodeWorkspaceFailed and an error containing "workspace one"`, err)
	}
}

// A session can replace a file that fleet or git reads with a FIFO. Reading that file must not block forever.
func TestFIFOInCheckoutDoesNotBlock(t *testing.T) {
	w := newTestManager(t)
	path := w.create(wire.WorkspaceRequest{Name: "task", Repos: []wire.WorkspaceRepo{{URL: w.repo}, {URL: w.repo, Branch: "other", Dir: "repo-other"}}}).Path
	w.sh("cd " + path + "/.git/info && rm exclude && mkfifo exclude")
	entered := make(chan error, 1)
	go func() { entered <- w.enter("task") }()

	select {
	case err := <-entered:
		if err != nil {
			t.Error(err)
		}
	case <-time.After(time.Minute):
		t.Fatal("LockAndPrepare is blocked by a FIFO")
	}

	w.sh("cd " + path + "/.git && mv config aside && mkfifo config")
	r, err := w.load("task")
	if err != nil {
		t.Fatal(err)
	}

	g, err := w.newGit(t.Context(), r, nil)
	if err != nil {
		t.Fatal(err)
	}

	g.readTimeout = 200 * time.Millisecond
	if err := g.ensureCheckout(t.Context(), r.Repos[0], path); code(err) != wire.CodeWorkspaceFailed || !strings.Contains(err.Error(), "did not report its origin") {
		t.Errorf(`checkout(r.Repos[0], path): got %v, want code wire.CodeWorkspaceFailed and an error containing "did not report its origin"`, err)
	}
}

// Creating the workspace again with other scripts replaces them.
func TestCreateUpdatesScripts(t *testing.T) {
	w := newTestManager(t)
	req := wire.WorkspaceRequest{Name: "task", Repos: []wire.WorkspaceRepo{{URL: w.repo}}, PrepareScript: "exit 3"}
	w.create(req)
	w.sh("touch workspaces/task/work")
	if err := w.enter("task"); code(err) != wire.CodeWorkspaceFailed {
		t.Errorf(`enter("task"): got %v, want code wire.CodeWorkspaceFailed`, err)
	}

	req.PrepareScript = "test -e work"
	w.create(req)
	if err := w.enter("task"); err != nil {
		t.Error(err)
	}

	req.Repos = nil
	if _, err := w.Create(t.Context(), req); code(err) != wire.CodeExists {
		t.Errorf("without the repository: %v", err)
	}
}

func TestRemoveRunsCleanupOnceAndDeletesWorkspace(t *testing.T) {
	w := newTestManager(t)
	w.create(wire.WorkspaceRequest{
		Name:          "task",
		Repos:         []wire.WorkspaceRepo{{URL: w.repo}},
		CleanupScript: "echo $FLEET_WORKSPACE >>" + w.dir + "/cleaned; echo cannot; exit 4",
	})

	w.sh("cd workspaces/task && mkdir -p closed/deep && touch closed/deep/file && chmod 0 closed/deep && chmod 500 closed")
	_, leave, err := w.LockAndPrepare(t.Context(), "task", nil, notStarted)
	if err != nil {
		t.Fatal(err)
	}
	if w.locks["task"].TryLock() {
		t.Error("the workspace is not locked while a session starts")
	}

	leave()
	leave()
	if _, err := w.Remove(t.Context(), "task", wire.RemoveWorkspaceRequest{DiscardUnsaved: true}, func() (int, error) {
		return 1, nil
	}, nil); code(err) != wire.CodeWorkspaceBusy {
		t.Errorf("removed while a session runs: %v", err)
	}

	// An interrupted removal continues without running the cleanup script again.
	stopped := errors.New("stopped")
	if _, err := w.Remove(t.Context(), "task", wire.RemoveWorkspaceRequest{DiscardUnsaved: true}, func() (int, error) {
		return 0, nil
	}, func() error { return stopped }); !errors.Is(err, stopped) {
		t.Errorf("Remove: got %v, want error %v", err, stopped)
	}

	if err := w.enter("task"); code(err) != wire.CodeConflict && code(err) != wire.CodeWorkspaceFailed {
		t.Errorf("entered during the removal: %v", err)
	}

	done, err := w.remove("task")
	if err != nil {
		t.Fatal(err)
	}

	if s := w.sh("cat cleaned; ls -A workspaces workspaces/.records"); s != "task\nworkspaces:\n.records\n\nworkspaces/.records:" {
		t.Errorf(`got %q, want "task\nworkspaces:\n.records\n\nworkspaces/.records:"`, s)
	}
	if done.Name != "task" {
		t.Errorf(`done = %+v, want done.Name = "task"`, done)
	}
	if _, err := w.remove("task"); code(err) != wire.CodeWorkspaceMissing {
		t.Errorf(`remove("task"): got %v, want code wire.CodeWorkspaceMissing`, err)
	}

	w.create(wire.WorkspaceRequest{Name: "hidden", CleanupScript: "touch $OLDPWD/cleaned"})
	w.sh("cd workspaces && mv hidden aside && ln -s hidden hidden") // `hidden` is now a symlink to itself
	if _, err := w.remove("hidden"); err == nil {
		t.Error("a workspace that cannot be examined was removed without its cleanup script")
	}

	w.sh("cd workspaces && rm hidden && mv aside hidden")
	if _, err := w.remove("hidden"); err != nil {
		t.Error(err)
	}

	w.create(wire.WorkspaceRequest{Name: "loud", CleanupScript: "echo cannot; exit 4"})
	if done, err := w.remove("loud"); err != nil || done.CleanupError != "exit status 4" || done.CleanupOutputTail != "cannot\n" {
		t.Errorf(`remove("loud"): got done %+v, error %v; want done.Cleanup = "exit status 4", done.Tail = "cannot\n" and no error`, done, err)
	}

	w.create(wire.WorkspaceRequest{Name: "stuck", CleanupScript: "sleep 1000", ScriptTimeoutS: 0.2})
	if done, err := w.remove("stuck"); err != nil || !strings.Contains(done.CleanupError, "timeout") {
		t.Errorf(`remove("stuck"): got done %+v, error %v; want done.Cleanup containing "timeout" and no error`, done, err)
	}
}

func TestInvalidRequestsAreRefused(t *testing.T) {
	w := newTestManager(t)
	repo := func(url, branch, dir string) wire.WorkspaceRequest {
		return wire.WorkspaceRequest{Name: "x", Repos: []wire.WorkspaceRepo{{URL: w.repo}, {URL: url, Branch: branch, Dir: dir}}}
	}

	for name, req := range map[string]wire.WorkspaceRequest{
		"option":        repo("--upload-pack=touch x", "", "d"),
		"ext":           repo("ext::sh -c 'touch x'", "", "d"),
		"password":      repo("https://dana:s3cret@git.example/x", "", "d"),
		"token":         repo("https://s3cret@git.example/x", "", "d"),
		"odd password":  repo("HTTPS://dana:%s3cret@git.example/x", "", "d"),
		"ssh password":  repo("ssh://dana:s3cret@git.example/x", "", "d"),
		"branch option": repo(w.repo, "--orphan", "d"),
		"branch space":  repo(w.repo, "a b", "d"),
		"branch range":  repo(w.repo, "a..b", "d"),
		"up":            repo(w.repo, "", ".."),
		"below":         repo(w.repo, "", "a/b"),
		"git":           repo(w.repo, "", ".git"),
		"no place":      repo(w.repo, "", ""),
		"name":          {Name: "../x"},
		"dot":           {Name: ".records"},
		"empty":         {},
		"root":          {Name: "x", RootDir: "relative"},
		"bind":          {Name: "x", BindDirs: []string{"relative"}},
		"missing bind":  {Name: "x", BindDirs: []string{t.TempDir() + "/typo"}},
		"shell":         {Name: "x", ScriptShell: "sh"},
		"zero":          {Name: "x", RootDir: "/a\x00b"},
		"time":          {Name: "x", ScriptTimeoutS: -1},
		"first's place": {Name: "x", Repos: []wire.WorkspaceRepo{{URL: w.repo, Dir: "d"}}},
		"twice":         {Name: "x", Repos: []wire.WorkspaceRepo{{URL: w.repo}, {URL: w.repo, Dir: "d"}, {URL: w.repo, Dir: "d"}}},
	} {
		_, err := w.Create(t.Context(), req)
		if code(err) != wire.CodeBadRequest || strings.Contains(err.Error(), "s3cret") {
			t.Errorf(`%s: Create: got %v, want code wire.CodeBadRequest and an error without "s3cret"`, name, err)
		}
	}

	if s := w.sh("ls -A; ls -A workspaces 2>/dev/null || true"); strings.Contains(s, "x") {
		t.Errorf(`got %q, want text without "x"`, s)
	}
}

func FuzzRecord(f *testing.F) {
	f.Add([]byte(`{"name":"task","path":"/w/task","repos":[{"url":"u"}]}`))
	f.Add([]byte(`{"name":"other","path":"w"}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		m := &Manager{Dir: t.TempDir(), Log: hclog.NewNullLogger()}
		if err := os.MkdirAll(filepath.Join(m.Dir, recordsDir), 0o700); err != nil {
			t.Fatal(err)
		}

		if err := os.WriteFile(m.recordPath("task"), b, 0o600); err != nil {
			t.Fatal(err)
		}
		if r, err := m.load("task"); err == nil && (r.Name != "task" || !filepath.IsAbs(r.Path)) {
			t.Errorf(`load("task"): got %+v, want an error or a record of task with an absolute path`, r)
		}
		if _, err := m.List(); err != nil {
			t.Error(err)
		}
	})
}
