package workspace

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/agentd/login"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/rmtree"
)

// checkRepo returns an error if a workspace is not allowed to use this repository.
func checkRepo(p wire.WorkspaceRepo) error {
	err := p.Check()
	switch {
	case errors.Is(err, wire.ErrRepoSecret):
		return wire.Refuse(wire.CodeBadRequest, "%s", err).WithHint(wire.RepoSecretHint)
	case err != nil:
		return wire.Refuse(wire.CodeBadRequest, "%s", err)
	}
	return nil
}

// withoutUser strips the user name from a repository's HTTP URL, because URLs that differ only in the user name
// lead to the same repository.
func withoutUser(repo string) string {
	scheme, rest, _ := strings.Cut(repo, "://")
	host, _, _ := strings.Cut(rest, "/")
	if at := strings.LastIndexByte(host, '@'); at >= 0 && strings.Contains(strings.ToLower(scheme), "http") {
		return scheme + "://" + rest[at+1:]
	}
	return repo
}

// ensureCheckouts creates missing checkouts and verifies the origin of existing ones. The
// caller holds the workspace's lock.
func (m *Manager) ensureCheckouts(ctx context.Context, r *record, env map[string]string) error {
	if len(r.Repos) == 0 {
		return nil
	}
	g, err := m.git(ctx, r, env)
	if err != nil {
		return err
	}
	for i, p := range r.Repos {
		if err := g.checkout(ctx, p, filepath.Join(r.Path, p.Dir)); err != nil {
			return err
		}
		if i > 0 {
			hide(r.Path, p.Dir)
		}
	}
	return nil
}

// git runs git for one workspace.
type git struct {
	program       string
	env           []string
	umask         int
	r             *record
	answerTimeout time.Duration // timeout for a git command that only reads a checkout
}

// answerTimeout is the timeout for git commands that only read a checkout. They read one small file, but a
// session can replace that file with something that blocks git, such as a FIFO.
const answerTimeout = 30 * time.Second

func (m *Manager) git(ctx context.Context, r *record, env map[string]string) (*git, error) {
	all := m.environ(ctx, r, env)
	program, err := lookPath("git", all)
	if err != nil {
		return nil, wire.Refuse(wire.CodeToolMissing, "git is not installed on this machine: %v", err).WithHint("install git on the machine; fleet does not install tools")
	}
	all = append(all, "GIT_TERMINAL_PROMPT=0")
	if variable(all, "GIT_SSH_COMMAND") == "" && variable(all, "GIT_SSH") == "" {
		all = append(all, "GIT_SSH_COMMAND=ssh -oBatchMode=yes") // git runs unattended, so ssh must not prompt
	}
	return &git{program, all, login.Umask(ctx, m.Umask), r, answerTimeout}, nil
}

func (g *git) run(ctx context.Context, dir string, args ...string) (out, tail string, err error) {
	return run(ctx, command{argv: append([]string{g.program}, args...), env: g.env, dir: dir, umask: g.umask, timeout: checkoutTimeout, wantStdout: true})
}

// checkout verifies or creates one checkout.
func (g *git) checkout(ctx context.Context, p wire.WorkspaceRepo, at string) error {
	switch _, err := os.Lstat(filepath.Join(at, ".git")); {
	case err == nil:
		return g.sameOrigin(ctx, p, at)
	case !errors.Is(err, fs.ErrNotExist):
		return wire.Refuse(wire.CodeWorkspaceFailed, "cannot read the checkout: %v", err)
	}
	if entries, err := os.ReadDir(at); err == nil && len(entries) > 0 {
		return wire.Refuse(wire.CodeWorkspaceFailed, "%s is not empty and not a checkout of %s", at, p.URL)
	}
	return g.clone(ctx, p, at)
}

func (g *git) sameOrigin(ctx context.Context, p wire.WorkspaceRepo, at string) error {
	asking, cancel := context.WithTimeout(ctx, g.answerTimeout)
	defer cancel()
	origin, tail, err := g.run(asking, at, "config", "--get", "remote.origin.url")
	origin = strings.TrimSuffix(origin, "\n")
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case asking.Err() != nil:
		return wire.Refuse(wire.CodeWorkspaceFailed, "%s is not a usable checkout: git did not report its origin within %v", at, g.answerTimeout)
	case err != nil && tail != "":
		return wire.Refuse(wire.CodeWorkspaceFailed, "%s is not a usable checkout: %s", at, strings.TrimSpace(tail))
	case err != nil || withoutUser(origin) != withoutUser(p.URL):
		return wire.Refuse(wire.CodeConflict, "%s is a checkout of %q, not of %s", at, origin, p.URL)
	}
	return nil
}

// clone clones into a temporary directory next to the workspace, and then renames the complete
// checkout to its final path.
func (g *git) clone(ctx context.Context, p wire.WorkspaceRepo, at string) (err error) {
	beside := filepath.Dir(g.r.Path)
	sweep(beside, g.r.Name)
	tmp, err := os.MkdirTemp(beside, clonePrefix(g.r.Name))
	if err != nil {
		return wire.Refuse(wire.CodeWorkspaceFailed, "cannot create a checkout: %v", err)
	}
	defer func() { err = errors.Join(err, rmtree.Remove(tmp)) }()
	failed := func(err error, tail string) error {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		return wire.Refuse(wire.CodeWorkspaceFailed, "cannot clone %s: %v%s", p.URL, err, quoted(tail))
	}
	whole := filepath.Join(tmp, "checkout")
	if _, tail, err := g.run(ctx, tmp, "clone", "--quiet", "--", p.URL, whole); err != nil {
		return failed(err, tail)
	}
	if p.Branch != "" {
		if tail, err := g.branch(ctx, p.Branch, whole); err != nil {
			return failed(err, tail)
		}
	}
	if at == g.r.Path {
		st, err := os.Stat(whole)
		if err == nil {
			// The checkout replaces the workspace's directory, so it gets the same mode, 0700. It keeps its setgid
			// bit.
			err = os.Chmod(whole, st.Mode()&fs.ModeSetgid|0o700)
		}
		if err != nil {
			return failed(err, "")
		}
	}
	// Unlike os.Rename, rename(2) can replace an existing empty directory.
	if err := syscall.Rename(whole, at); err != nil {
		return wire.Refuse(wire.CodeWorkspaceFailed, "cannot move the new checkout of %s into the workspace: %v", p.URL, err)
	}
	return nil
}

// branch switches a new clone to a branch. If the repository has no such branch, it creates
// one.
func (g *git) branch(ctx context.Context, name, at string) (tail string, err error) {
	if head, _, err := g.run(ctx, at, "symbolic-ref", "--short", "HEAD"); err == nil && strings.TrimSpace(head) == name {
		return "", nil
	}
	args := []string{"checkout", "--quiet", "-b", name}
	if _, _, err := g.run(ctx, at, "rev-parse", "--verify", "--quiet", "refs/remotes/origin/"+name); err == nil {
		args = append(args, "--track", "refs/remotes/origin/"+name)
	}
	_, tail, err = g.run(ctx, at, args...)
	return tail, err
}

func clonePrefix(name string) string { return "." + name + ".clone-" }

// abandonedAfter is the age after which a temporary clone is considered abandoned.
const abandonedAfter = checkoutTimeout + time.Hour

// sweep removes temporary clones left behind by a crash.
func sweep(dir, name string) {
	left, err := filepath.Glob(filepath.Join(dir, clonePrefix(name)+"*"))
	if err != nil {
		return
	}
	for _, p := range left {
		if st, err := os.Lstat(p); err == nil && time.Since(st.ModTime()) > abandonedAfter {
			rmtree.Remove(p)
		}
	}
}

// maxExclude is the size, in bytes, above which hide() no longer appends to .git/info/exclude.
const maxExclude = 1 << 20

// hide adds the nested checkout `dir` to .git/info/exclude of the checkout at `root`, so that git status does
// not list it as untracked. This is only a convenience, so errors are ignored.
func hide(root, dir string) {
	path := filepath.Join(root, ".git", "info", "exclude")
	line := "/" + dir + "/"
	// A session can replace the file, for example with a FIFO. Without O_NONBLOCK, opening a FIFO
	// would block.
	f, err := os.OpenFile(path, os.O_RDWR|os.O_APPEND|os.O_CREATE|unix.O_NONBLOCK, 0o666)
	if err != nil {
		return
	}
	defer f.Close()
	if st, err := f.Stat(); err != nil || !st.Mode().IsRegular() {
		return
	}
	b, err := io.ReadAll(io.LimitReader(f, maxExclude))
	if err != nil || len(b) == maxExclude {
		return
	}
	for have := range strings.Lines(string(b)) {
		if strings.TrimSpace(have) == line {
			return
		}
	}
	if len(b) > 0 && b[len(b)-1] != '\n' {
		line = "\n" + line
	}
	fmt.Fprintln(f, line)
}
