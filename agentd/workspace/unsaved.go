package workspace

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
)

// Work exists nowhere else if it is in one of these places, at any depth of a workspace:
//
//   - a file outside all checkouts
//   - a changed or untracked file in a checkout, also if git was told to assume that it is unchanged
//   - a stash
//   - a commit of any ref or worktree, or one that was left on a detached HEAD, unless a remote is known to have it
//
// Ignored files are no work, and neither are commits that were amended or reset. Whatever cannot be examined counts as work.
// No remote repository is contacted.

const (
	// searchTimeout limits the search in one workspace.
	searchTimeout = 2 * time.Minute
	// fetchedFile is in a git directory. It lists what the clone has brought besides branches, because git does not record
	// which tags a remote has.
	fetchedFile = "fleet-fetched"
)

// Unsaved lists the work that exists only in the workspace.
func (m *Manager) Unsaved(ctx context.Context, name string) (*wire.WorkspaceUnsaved, error) {
	r, err := m.load(name)
	if err != nil {
		return nil, err
	}
	return &wire.WorkspaceUnsaved{Checkouts: m.findUnsaved(ctx, r)}, nil
}

func (m *Manager) findUnsaved(ctx context.Context, r *record) []wire.UnsavedCheckout {
	ctx, cancel := context.WithTimeout(ctx, searchTimeout)
	defer cancel()
	var in contents
	in.scan(ctx, r.Path, false)
	all := []wire.UnsavedCheckout{}
	add := func(found wire.UnsavedCheckout, doubt error) {
		if doubt != nil {
			found.Error = doubt.Error()
		}
		if found != (wire.UnsavedCheckout{Path: found.Path}) {
			all = append(all, found)
		}
	}
	add(wire.UnsavedCheckout{Path: r.Path, Files: in.files}, in.err)
	g, noGit := m.git(ctx, r, map[string]string{"GIT_OPTIONAL_LOCKS": "0"})
	counted := map[string]bool{}
	for i, dir := range append(in.checkouts, in.gitDirs...) {
		found := wire.UnsavedCheckout{Path: dir}
		err := noGit
		if err == nil && i < len(in.checkouts) {
			found.Uncommitted, err = g.countChanges(ctx, dir)
		}
		if err == nil {
			err = g.countCommits(ctx, &found, counted)
		}
		add(found, err)
	}
	return all
}

// contents describes a directory tree.
type contents struct {
	checkouts []string
	gitDirs   []string // bare repositories and those of submodules, which can outlast their checkouts
	files     int      // outside all of these
	err       error    // the first reason why the description is incomplete
}

// scan adds the tree at dir. It follows no symbolic link below dir. inGit says that git answers for the files there.
func (c *contents) scan(ctx context.Context, dir string, inGit bool) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return
	}
	if err = cmp.Or(ctx.Err(), err); err != nil {
		c.err = cmp.Or(c.err, err)
		return
	}
	has := func(name string) bool {
		return slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() == name })
	}
	switch {
	case has(".git"):
		c.checkouts = append(c.checkouts, dir)
		inGit = true
	case has("HEAD") && has("objects") && has("refs"):
		if filepath.Base(dir) != ".git" {
			c.gitDirs = append(c.gitDirs, dir)
		}
		inGit = true
	}
	for _, e := range entries {
		if e.IsDir() {
			c.scan(ctx, filepath.Join(dir, e.Name()), inGit)
		} else if !inGit {
			c.files++
		}
	}
}

// countChanges returns the number of changed and untracked files in a checkout.
func (g *git) countChanges(ctx context.Context, dir string) (int, error) {
	status, err := g.output(ctx, dir, "status", "--porcelain", "--untracked-files=normal", "--ignore-submodules=dirty")
	if err != nil {
		return 0, err
	}
	changes := countLines(status)
	index, err := g.output(ctx, dir, "ls-files", "-v", "--stage", "-z")
	for entry := range strings.SplitSeq(index, "\x00") {
		about, name, _ := strings.Cut(entry, "\t") // TAG MODE OBJECT STAGE
		if about != "" && g.hidesChange(ctx, dir, name, about) {
			changes++
		}
	}
	return changes, err
}

// hidesChange reports whether an entry of the index has a change that git status does not show.
func (g *git) hidesChange(ctx context.Context, dir, name, about string) bool {
	at := filepath.Join(dir, name)
	if isSubmodule := strings.Contains(about, " 160000 "); isSubmodule {
		entries, _ := os.ReadDir(at) // scan reports an unreadable directory
		return len(entries) > 0 && !exists(filepath.Join(at, ".git"))
	}
	isTakenAsUnchanged := strings.ContainsAny(about[:1], "hsS")
	if !isTakenAsUnchanged || !exists(at) {
		return false
	}
	object, err := g.output(ctx, dir, "hash-object", "--", name)
	return err != nil || !strings.Contains(about, object)
}

// countCommits fills in the stashes and the unpushed commits. `counted` has the repositories that are done, because several
// directories can lead to one.
func (g *git) countCommits(ctx context.Context, found *wire.UnsavedCheckout, counted map[string]bool) error {
	gitDir, err := g.commonDir(ctx, found.Path)
	if err != nil || counted[gitDir] {
		return err
	}
	counted[gitDir] = true
	stashes, stashErr := g.output(ctx, found.Path, "rev-list", "--ignore-missing", "--walk-reflogs", "refs/stash", "--")
	found.Stashes = countLines(stashes)
	if found.Stashes == 0 && g.commitOf(ctx, found.Path, "refs/stash") != "" { // its log has expired
		found.Stashes = 1
	}
	revisions := g.abandonedCommits(ctx, found.Path)
	fetched, _ := durable.ReadPrivate(filepath.Join(gitDir, fetchedFile), maxOut) // without it, more commits count
	for object := range strings.FieldsSeq(string(fetched)) {
		revisions = append(revisions, "^"+object)
	}
	count := g.command(found.Path, "rev-list", "--count", "--ignore-missing", "--stdin", "--exclude=refs/stash", "--exclude=refs/prefetch/*", "--all", "--not", "--remotes", "--")
	count.input = strings.NewReader(strings.Join(revisions, "\n"))
	out, tail, err := run(ctx, count)
	if err != nil {
		return fmt.Errorf("git rev-list failed: %w%s", err, quoted(tail))
	}
	found.Unpushed, err = strconv.Atoi(strings.TrimSpace(out))
	return cmp.Or(stashErr, err, g.checkSettled(ctx, found.Path, gitDir))
}

// abandonedCommits returns the commits that HEAD has left while it was detached.
func (g *git) abandonedCommits(ctx context.Context, dir string) (commits []string) {
	log, _ := g.output(ctx, dir, "log", "--walk-reflogs", "--format=%gs", "HEAD", "--") // it fails before the first commit
	for line := range strings.Lines(log) {
		rest, isMove := strings.CutPrefix(line, "checkout: moving from ")
		from, _, _ := strings.Cut(rest, " ")
		if isMove && len(from) >= fullCommit {
			commits = append(commits, from)
		}
	}
	return commits
}

// checkSettled returns an error if a repository holds state that cannot be counted.
func (g *git) checkSettled(ctx context.Context, dir, gitDir string) error {
	for _, state := range []string{"rebase-merge", "rebase-apply", "MERGE_AUTOSTASH"} {
		if exists(filepath.Join(gitDir, state)) {
			return errors.New("a rebase or a merge is in progress")
		}
	}
	isInside := func(path string) bool { return strings.HasPrefix(realPath(path)+"/", realPath(g.r.Path)+"/") }
	list, err := g.output(ctx, dir, "worktree", "list", "--porcelain")
	for line := range strings.SplitSeq(list, "\n") {
		path, isPath := strings.CutPrefix(line, "worktree ")
		if isPath && exists(path) && isInside(gitDir) && !isInside(path) {
			return fmt.Errorf("the worktree %s needs this repository", path)
		}
	}
	return err
}

// commonDir returns the directory that holds the refs and objects of the repository at dir.
func (g *git) commonDir(ctx context.Context, dir string) (string, error) {
	path, err := g.output(ctx, dir, "rev-parse", "--git-common-dir")
	if !filepath.IsAbs(path) {
		path = filepath.Join(dir, path)
	}
	return realPath(path), err
}

// recordFetched writes the fetchedFile of a new clone and its submodules. After a failure, more commits count as unpushed.
func (g *git) recordFetched(ctx context.Context, root string) {
	var in contents
	in.scan(ctx, filepath.Join(root, ".git", "modules"), true)
	for _, gitDir := range append(in.gitDirs, filepath.Join(root, ".git")) {
		if objects, err := g.output(ctx, gitDir, "rev-parse", "HEAD", "--tags"); err == nil {
			os.WriteFile(filepath.Join(gitDir, fetchedFile), []byte(objects+"\n"), 0o600)
		}
	}
}

func countLines(text string) int {
	if text == "" {
		return 0
	}
	return strings.Count(text, "\n") + 1
}

// exists reports whether a path may exist.
func exists(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist)
}
