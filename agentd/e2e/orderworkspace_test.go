//go:build integration

package e2e

import (
	"os/exec"
	"path/filepath"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestOrderForCheckoutWithOtherOriginIsRefusedAsFailed(t *testing.T) {
	t.Parallel()
	m, p, key := withOrders(t)
	git := func(dir string, args ...string) {
		t.Helper()
		if out, err := exec.Command("git", append([]string{"-C", dir, "-c", "user.name=dana", "-c", "user.email=dana@example.org"}, args...)...).
			CombinedOutput(); err != nil {
			t.Fatalf("git %v: %v: %s", args, err, out)
		}
	}

	repo := t.TempDir()
	git(repo, "init", "-q")
	git(repo, "commit", "-q", "--allow-empty", "-m", "first")

	ws, err := m.client().CreateWorkspace(ctx(t), wire.WorkspaceRequest{Name: "task", Repos: []wire.WorkspaceRepo{{URL: repo}}})
	if err != nil {
		t.Fatal(err)
	}

	git(filepath.Join(ws.Path, ws.Repos[0].Dir), "remote", "set-url", "origin", t.TempDir())
	p.send(m.signed(p, m.orderAudienceKey(), key, "build", "true", func(o *wire.Order) { o.Workspace = "task" }))
	m.waitFor("the refusal of the order", func() bool { return p.hasReceived("build refused workspace_failed") })
}
