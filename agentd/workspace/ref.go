package workspace

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"fleet.example/fleet/core/protocol/wire"
)

const (
	remoteBranches = "refs/remotes/origin/"
	// minCommitDigits is the least number of digits that name a commit. A shorter number is more likely that of a ticket.
	minCommitDigits  = 7
	fullCommitDigits = 40
)

// checkOutOrCreateRef checks out what p.Branch names in the new clone at dir: a branch, or else a tag, a commit or another
// ref. Any other name becomes a new branch. A note describes every result but an existing branch.
func (g *gitRunner) checkOutOrCreateRef(ctx context.Context, p wire.WorkspaceRepo, dir string) error {
	if p.Branch == "" {
		return nil
	}

	name := strings.TrimPrefix(p.Branch, "refs/heads/")
	current, _ := g.output(ctx, dir, "symbolic-ref", "HEAD") // a detached HEAD has no name
	current = strings.TrimPrefix(current, "refs/heads/")
	isBranch := name != "HEAD" && g.commitOf(ctx, dir, remoteBranches+name) != ""

	isOnlyName := !slices.ContainsFunc(g.workspace.Repos, func(other wire.WorkspaceRepo) bool { return other.Branch != p.Branch })
	if g.workspace.BaseRef != "" && isOnlyName && !isBranch { // the base asks for a branch, even if a tag has its name
		return g.createBranch(ctx, p, dir, current)
	}

	commit, err := g.resolveOrFetchCommit(ctx, dir, p.Branch)
	switch {
	case err != nil:
	case name == current:
	case commit == "":
		return g.createBranch(ctx, p, dir, current)
	case isBranch:
		_, err = g.output(ctx, dir, "checkout", "--quiet", "-b", name, "--track", remoteBranches+name)
	default:
		g.addNotef("%s: checked out %s (%.*s), without a branch", p.URL, p.Branch, minCommitDigits, commit)
		_, err = g.output(ctx, dir, "checkout", "--quiet", "--detach", commit)
	}
	if err != nil || g.workspace.BaseRef == "" {
		return err
	}

	g.addNotef("%s: %s already exists, so it was not created from %s", p.URL, p.Branch, g.workspace.BaseRef)
	if p.Dir == "" { // further repositories need the base only for a new branch
		_, err = g.resolveBase(ctx, dir)
	}

	return err
}

// createBranch starts a branch at the workspace's base, or at the branch `current`. The new branch tracks nothing, so that git
// push cannot change the base.
func (g *gitRunner) createBranch(ctx context.Context, p wire.WorkspaceRepo, dir, current string) error {
	args := []string{"checkout", "--quiet", "--no-track", "-b", strings.TrimPrefix(p.Branch, "refs/heads/")}
	from := current
	if g.workspace.BaseRef != "" {
		commit, err := g.resolveBase(ctx, dir)
		if err != nil {
			return err
		}
		from = g.workspace.BaseRef
		args = append(args, commit)
	}

	if _, err := g.output(ctx, dir, args...); err != nil {
		return err
	}

	if commit := g.commitOf(ctx, dir, "HEAD"); commit != "" {
		g.addNotef("%s: created the branch %s from %s (%.*s)", p.URL, p.Branch, from, minCommitDigits, commit)
	} else {
		g.addNotef("%s: created the branch %s without a commit, because the default branch has none", p.URL, p.Branch)
	}

	return nil
}

func (g *gitRunner) resolveBase(ctx context.Context, dir string) (string, error) {
	commit, err := g.resolveOrFetchCommit(ctx, dir, g.workspace.BaseRef)
	if err == nil && commit == "" {
		err = fmt.Errorf("the base %s is not a branch, tag or commit in that repository", g.workspace.BaseRef)
	}
	return commit, err
}

// resolveOrFetchCommit returns the commit that a name stands for. It returns "" if there is none, and the name is fit for a
// new branch.
func (g *gitRunner) resolveOrFetchCommit(ctx context.Context, dir, name string) (string, error) {
	isHex := strings.Trim(name, "0123456789abcdefABCDEF") == ""
	candidates := []string{remoteBranches + strings.TrimPrefix(name, "refs/heads/"), "refs/tags/" + name}
	mayBeCommit := isHex && len(name) >= minCommitDigits
	if strings.Contains(name, "/") || mayBeCommit {
		candidates = append(candidates, name)
	}

	for _, ref := range candidates {
		if commit := g.commitOf(ctx, dir, ref); commit != "" {
			return commit, nil
		}
	}

	// A clone has only branches and tags.
	isReview, _ := regexp.MatchString(`^(pull|merge-requests)/\d+/(head|merge)$`, name)
	isFullCommit := isHex && len(name) >= fullCommitDigits
	isFullName := strings.HasPrefix(name, "refs/") || isFullCommit
	if !isReview && !isFullName {
		return "", nil
	}

	if _, err := g.output(ctx, dir, "fetch", "--quiet", "origin", name); err != nil {
		return "", err
	}
	if commit := g.commitOf(ctx, dir, "FETCH_HEAD"); commit != "" {
		return commit, nil
	}

	return "", errors.New(name + " is not a commit")
}

// commitOf returns the commit of a ref in the clone, or "".
func (g *gitRunner) commitOf(ctx context.Context, dir, ref string) string {
	commit, _ := g.output(ctx, dir, "rev-parse", "--verify", "--quiet", ref+"^{commit}")
	return commit
}
