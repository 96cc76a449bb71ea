package workspace

import (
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
// Commits that were amended or reset are no work. Whatever cannot be examined counts as work. No remote repository is contacted.
//
// Ignored files are usually build output, so nobody is asked about them. They can also be a hand-written .env, so they are kept.

const (
	// searchTimeout limits the search in one workspace.
	searchTimeout = 2 * time.Minute
	// fetchedFile is in a git directory. It lists what the clone has brought besides branches, because git does not record
	// which tags a remote has.
	fetchedFile = "fleet-fetched"
)

// ListUnsavedWork lists the work that exists only in the workspace.
func (m *Manager) ListUnsavedWork(ctx context.Context, name string) (*wire.WorkspaceUnsaved, error) {
	r, err := m.load(name)
	if err != nil {
		return nil, err
	}
	return &wire.WorkspaceUnsaved{Checkouts: m.findUnsaved(ctx, r)}, nil
}

func (m *Manager) findUnsaved(ctx context.Context, r *record) []wire.UnsavedCheckout {
	ctx, cancel := context.WithTimeout(ctx, searchTimeout)
	defer cancel()

	var in treeContents
	in.scan(ctx, r.Path, false)
	for _, p := range r.Repos { // excludeFromGit() has made the first checkout ignore the others
		if at := filepath.Join(r.Path, p.Dir); p.Dir != "" && !mayExist(filepath.Join(at, ".git")) {
			in.scan(ctx, at, false)
		}
	}

	all := []wire.UnsavedCheckout{}
	add := func(found wire.UnsavedCheckout, doubt error) {
		if doubt != nil {
			found.Error = doubt.Error()
		}
		if found != (wire.UnsavedCheckout{Path: found.Path}) {
			all = append(all, found)
		}
	}

	add(wire.UnsavedCheckout{Path: r.Path, FilesOutsideCheckouts: in.nonGitFileCount}, in.err)
	g, noGit := m.newGit(ctx, r, map[string]string{"GIT_OPTIONAL_LOCKS": "0"})
	counted := map[string]bool{}
	for i, dir := range append(in.checkouts, in.bareGitDirs...) {
		found := wire.UnsavedCheckout{Path: dir}
		err := noGit
		if err == nil && i < len(in.checkouts) {
			found.UncommittedFiles, err = g.countChanges(ctx, dir)
		}
		if err == nil && i == len(in.checkouts) { // the repository of a removed submodule names a directory that is gone
			g.env = append(g.env, "GIT_WORK_TREE=.")
		}
		if err == nil {
			err = g.countUnpushedAndStashes(ctx, &found, counted)
		}

		add(found, err)
	}

	return all
}

// mayHaveIgnoredFiles reports whether a checkout has files that git ignores, other than further checkouts.
func (m *Manager) mayHaveIgnoredFiles(ctx context.Context, r *record) bool {
	ctx, cancel := context.WithTimeout(ctx, searchTimeout)
	defer cancel()

	var in treeContents
	in.scan(ctx, r.Path, false)
	g, noGit := m.newGit(ctx, r, map[string]string{"GIT_OPTIONAL_LOCKS": "0"})
	return in.err != nil || slices.ContainsFunc(in.checkouts, func(dir string) bool { return noGit != nil || g.mayIgnoreFiles(ctx, dir) })
}

func (g *gitRunner) mayIgnoreFiles(ctx context.Context, dir string) bool {
	status, err := g.output(ctx, dir, "status", "--porcelain", "-z", "--ignored", "--untracked-files=normal", "--ignore-submodules=all")
	for entry := range strings.SplitSeq(status, "\x00") {
		name, isIgnored := strings.CutPrefix(entry, "!! ")
		if !isIgnored {
			continue
		}
		if !strings.HasSuffix(name, "/") {
			return true
		}

		var in treeContents
		in.scan(ctx, filepath.Join(dir, name), false)
		if in.nonGitFileCount > 0 || in.err != nil {
			return true
		}
	}

	return err != nil
}

// treeContents describes a directory tree.
type treeContents struct {
	checkouts       []string
	bareGitDirs     []string // bare repositories and those of submodules, which can outlast their checkouts
	nonGitFileCount int      // outside all of these
	err             error    // the first reason why the description is incomplete
}

// scan adds the tree at dir. It follows no symbolic link below dir. inGit says that git answers for the files there.
func (c *treeContents) scan(ctx context.Context, dir string, inGit bool) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return
	}

	if ctx.Err() != nil {
		err = ctx.Err()
	}
	if err != nil {
		if c.err == nil {
			c.err = err
		}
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
			c.bareGitDirs = append(c.bareGitDirs, dir)
		}
		inGit = true
	}

	for _, e := range entries {
		if e.IsDir() {
			c.scan(ctx, filepath.Join(dir, e.Name()), inGit)
		} else if !inGit {
			c.nonGitFileCount++
		}
	}
}

// countChanges returns the number of changed and untracked files in a checkout.
func (g *gitRunner) countChanges(ctx context.Context, dir string) (int, error) {
	status, err := g.output(ctx, dir, "status", "--porcelain", "--untracked-files=normal", "--ignore-submodules=dirty")
	if err != nil {
		return 0, err
	}

	changes := countLines(status)
	index, err := g.output(ctx, dir, "ls-files", "-v", "--stage", "-z")
	for entry := range strings.SplitSeq(index, "\x00") {
		about, name, _ := strings.Cut(entry, "\t") // TAG MODE OBJECT STAGE
		if about != "" && g.hasHiddenChange(ctx, dir, name, about) {
			changes++
		}
	}

	return changes, err
}

// hasHiddenChange reports whether an entry of the index has a change that git status does not show.
func (g *gitRunner) hasHiddenChange(ctx context.Context, dir, name, about string) bool {
	at := filepath.Join(dir, name)
	if isSubmodule := strings.Contains(about, " 160000 "); isSubmodule {
		entries, _ := os.ReadDir(at) // scan reports an unreadable directory
		return len(entries) > 0 && !mayExist(filepath.Join(at, ".git"))
	}
	isTakenAsUnchanged := strings.ContainsAny(about[:1], "hsS")
	if !isTakenAsUnchanged || !mayExist(at) {
		return false
	}
	object, err := g.output(ctx, dir, "hash-object", "--", name)
	return err != nil || !strings.Contains(about, object)
}

// countUnpushedAndStashes fills in the stashes and the unpushed commits. `counted` has the git directories that are done, because several
// directories can lead to one. A linked worktree has a git directory of its own, and shares most refs with the main one.
func (g *gitRunner) countUnpushedAndStashes(ctx context.Context, found *wire.UnsavedCheckout, counted map[string]bool) error {
	own, shared, err := g.gitDirs(ctx, found.Path)
	if err != nil || counted[own] {
		return err
	}

	counted[own] = true
	doubt := checkNoRebaseOrMerge(own)
	refs := []string{"HEAD", "--glob=refs/worktree", "--not", "--branches"}
	if own == shared {
		refs = []string{"--exclude=refs/stash", "--exclude=refs/prefetch/*", "--all", "--not"}
		found.Stashes, err = g.countStashes(ctx, found.Path)
		if doubt == nil {
			doubt = err
		}
		if doubt == nil {
			doubt = g.checkNoOutsideWorktrees(ctx, found.Path)
		}
	}

	revisions := g.formerDetachedHeads(ctx, found.Path)
	fetched, _ := durable.ReadPrivate(filepath.Join(shared, fetchedFile), maxStdout) // without it, more commits count
	for object := range strings.FieldsSeq(string(fetched)) {
		revisions = append(revisions, "^"+object)
	}

	count := g.command(found.Path, slices.Concat([]string{"rev-list", "--count", "--ignore-missing", "--stdin"}, refs, []string{"--remotes", "--"})...)
	count.input = strings.NewReader(strings.Join(revisions, "\n"))
	out, tail, err := run(ctx, count)
	if err != nil {
		return fmt.Errorf("git rev-list failed: %w%s", err, formatTail(tail))
	}

	found.UnpushedCommits, err = strconv.Atoi(strings.TrimSpace(out))
	if doubt != nil {
		return doubt
	}
	return err
}

func (g *gitRunner) countStashes(ctx context.Context, dir string) (int, error) {
	if g.commitOf(ctx, dir, "refs/stash") == "" {
		return 0, nil
	}
	log, err := g.output(ctx, dir, "rev-list", "--walk-reflogs", "refs/stash", "--")
	return max(1, countLines(log)), err // the log can have expired
}

// formerDetachedHeads returns the commits that HEAD has left while it was detached.
func (g *gitRunner) formerDetachedHeads(ctx context.Context, dir string) (commits []string) {
	log, _ := g.output(ctx, dir, "log", "--walk-reflogs", "--format=%gs", "HEAD", "--") // it fails before the first commit
	for line := range strings.Lines(log) {
		rest, isMove := strings.CutPrefix(line, "checkout: moving from ")
		from, _, _ := strings.Cut(rest, " ")
		if isMove && len(from) >= fullCommitDigits {
			commits = append(commits, from)
		}
	}
	return commits
}

// checkNoRebaseOrMerge returns an error if a git directory holds state that cannot be counted.
func checkNoRebaseOrMerge(gitDir string) error {
	for _, state := range []string{"rebase-merge", "rebase-apply", "MERGE_AUTOSTASH"} {
		if mayExist(filepath.Join(gitDir, state)) {
			return errors.New("a rebase or a merge is in progress")
		}
	}
	return nil
}

func (g *gitRunner) checkNoOutsideWorktrees(ctx context.Context, dir string) error {
	paths, err := g.linkedWorktrees(ctx, dir)
	for _, path := range paths {
		if mayExist(path) && !strings.HasPrefix(realPath(path), realPath(g.workspace.Path)+"/") {
			return fmt.Errorf("the worktree %s depends on this repository", path)
		}
	}
	return err
}

// linkedWorktrees returns the paths that a repository has recorded for its further worktrees.
func (g *gitRunner) linkedWorktrees(ctx context.Context, dir string) (paths []string, err error) {
	list, err := g.output(ctx, dir, "worktree", "list", "--porcelain")
	for _, line := range strings.Split(list, "\n")[1:] {
		if path, isPath := strings.CutPrefix(line, "worktree "); isPath {
			paths = append(paths, path)
		}
	}
	return paths, err
}

// gitDirs returns the git directory of dir, and the one that all worktrees of its repository share.
func (g *gitRunner) gitDirs(ctx context.Context, dir string) (own, shared string, err error) {
	both, err := g.output(ctx, dir, "rev-parse", "--absolute-git-dir", "--git-common-dir")
	if err != nil {
		return "", "", err
	}
	own, shared, _ = strings.Cut(both, "\n")
	if !filepath.IsAbs(shared) {
		shared = filepath.Join(dir, shared)
	}
	return realPath(own), realPath(shared), nil
}

// recordClonedHeadAndTags writes the fetchedFile of a new clone and its submodules. After a failure, more commits count as
// unpushed.
func (g *gitRunner) recordClonedHeadAndTags(ctx context.Context, root string) {
	var in treeContents
	in.scan(ctx, filepath.Join(root, ".git", "modules"), true)
	for _, gitDir := range append(in.bareGitDirs, filepath.Join(root, ".git")) {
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

// mayExist reports whether a path may exist.
func mayExist(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist)
}
