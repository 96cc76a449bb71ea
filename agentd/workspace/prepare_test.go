package workspace

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/protocol/wire"
)

func TestPrepareRunsBeforeEachSession(t *testing.T) {
	tier.NeedLinux(t)
	w := newTestManager(t)
	w.create(wire.WorkspaceRequest{Name: "task", Repos: []wire.WorkspaceRepo{{URL: w.repo, Branch: "other"}},
		PrepareScript: `echo "$FLEET_WORKSPACE|$FLEET_BRANCH|$FLEET_REPO|$SECRET|$(pwd)|$(umask)" >>ran; tr '\0' ' ' </proc/$$/cmdline >words`})

	for range 2 {
		_, leave, err := w.LockAndPrepare(t.Context(), "task", map[string]string{"SECRET": "s3cret"}, notStarted)
		if err != nil {
			t.Fatal(err)
		}
		leave()
	}

	path := filepath.Join(w.Dir, "task")
	line := "task|other|" + w.repo + "|s3cret|" + path + "|0027"
	if s := w.sh("cat workspaces/task/ran"); s != line+"\n"+line {
		t.Errorf("record of Prepare: got %q, want the same line for both sessions", s)
	}

	if s := w.sh("cat workspaces/task/words"); strings.Contains(s, "s3cret") || !strings.HasPrefix(s, "/bin/sh /") {
		t.Errorf(`got %q, want text without "s3cret" and starting with "/bin/sh /"`, s)
	}
	if s := w.sh("cd workspaces && rm task/ran && grep -r s3cret . || true; ls -A .records"); s != "task.json" {
		t.Errorf(`got %q, want "task.json"`, s)
	}
}

func TestFailedPrepareStartsNothing(t *testing.T) {
	w := newTestManager(t)
	w.create(wire.WorkspaceRequest{Name: "bad", PrepareScript: "yes | head -c 100000; echo the reason >&2; exit 3"})
	err := w.enter("bad")
	if code(err) != wire.CodeWorkspaceFailed || !strings.Contains(err.Error(), "exit status 3") ||
		!strings.HasSuffix(err.Error(), "the reason") || len(err.Error()) > 2*maxTail {
		t.Errorf("%v", err)
	}

	// On a busy computer, a short time limit can end before the script has printed its line.
	for limit, printed := 0.5, false; !printed; limit *= 4 {
		if limit > 60 {
			t.Fatal("the script does not start")
		}
		ws := w.create(wire.WorkspaceRequest{Name: "slow", PrepareScript: "echo waiting; echo >printed; sleep 1000 & sleep 1000", ScriptTimeoutS: limit})
		err := w.enter("slow")
		_, missing := os.Stat(filepath.Join(ws.Path, "printed"))
		printed = missing == nil
		if code(err) != wire.CodeWorkspaceFailed || !strings.Contains(err.Error(), "timeout") || printed && !strings.Contains(err.Error(), "waiting") {
			t.Fatalf(`enter("slow"): got %v, want a timeout that includes the script's output`, err)
		}
	}

	// A background process of the script neither delays the start nor makes it fail.
	w.create(wire.WorkspaceRequest{Name: "behind", PrepareScript: "sleep 1000 & echo $! >pid"})
	if err := w.enter("behind"); err != nil {
		t.Error(err)
	}

	w.sh("kill $(cat workspaces/behind/pid)")
	ctx, cancel := context.WithCancel(t.Context())
	w.create(wire.WorkspaceRequest{Name: "left", PrepareScript: "touch begun; sleep 1000"})

	go func() {
		for ctx.Err() == nil {
			if _, err := os.Stat(filepath.Join(w.Dir, "left", "begun")); err == nil {
				cancel()
				return
			}
			time.Sleep(5 * time.Millisecond)
		}
	}()

	if _, _, err := w.LockAndPrepare(ctx, "left", nil, notStarted); err == nil {
		t.Error("the session was started after its client had disconnected")
	}
}

// The prepare script runs only if the shell exists. If the workspace has repositories, git must exist too.
func TestMissingToolIsReportedBeforePrepare(t *testing.T) {
	w := newTestManager(t)
	w.create(wire.WorkspaceRequest{Name: "shell", ScriptShell: w.dir + "/no-such-shell", PrepareScript: "touch " + w.dir + "/ran"})
	if err := w.enter("shell"); code(err) != wire.CodeToolMissing || !strings.Contains(err.Error(), "no-such-shell") {
		t.Errorf(`enter("shell"): got %v, want code wire.CodeToolMissing and an error containing "no-such-shell"`, err)
	}

	w.create(wire.WorkspaceRequest{Name: "git", Repos: []wire.WorkspaceRepo{{URL: w.repo}}, PrepareScript: "touch " + w.dir + "/ran"})
	w.Getenv = func(k string) string { return map[string]string{"PATH": w.dir}[k] }
	if err := w.enter("git"); code(err) != wire.CodeToolMissing || !strings.Contains(err.Error(), "git") {
		t.Errorf(`enter("git"): got %v, want code wire.CodeToolMissing and an error containing "git"`, err)
	}

	if _, err := os.Stat(w.dir + "/ran"); err == nil {
		t.Error("the prepare script ran")
	}
}

func TestPrepareRunsForOneSessionAtATime(t *testing.T) {
	w := newTestManager(t)
	w.create(wire.WorkspaceRequest{Name: "task", PrepareScript: "mkdir alone && rmdir alone && echo x >>ran"})
	var wg sync.WaitGroup
	for range 6 {
		wg.Go(func() {
			if err := w.enter("task"); err != nil {
				t.Error(err)
			}
		})
	}

	wg.Wait()
	if s := w.sh("wc -l <workspaces/task/ran"); s != "6" {
		t.Errorf(`got %q, want "6"`, s)
	}
	if len(w.locks) != 0 {
		t.Errorf("w.locks = %v, want nothing", w.locks)
	}
}
