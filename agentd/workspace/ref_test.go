package workspace

import (
	"errors"
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

// withRefs adds the tag v1 of main, and a tag and a pull request that no branch has.
func (w *testManager) withRefs() *testManager {
	w.sh(`cd seed && git tag -a -m v1 v1 main && git checkout -q --detach && echo hotfix >file && git commit -qam hotfix && git tag v2 &&
		echo review >file && git commit -qam review && git push -q --tags ../repo.git HEAD:refs/pull/7/head`)
	return w
}

// withSubmodule adds the submodule lib to main.
func (w *testManager) withSubmodule() *testManager {
	w.sh(`git config --global protocol.file.allow always && cp .gitconfig home && git clone -q --bare repo.git lib.git && cd seed &&
		git checkout -q main && git submodule -q add ../lib.git lib && git commit -qm lib && git push -q ../repo.git main`)
	return w
}

func hint(err error) string {
	if e, is := errors.AsType[*wire.Refusal](err); is {
		return e.Hint
	}
	return ""
}

func TestCheckoutIsWhatWasAskedFor(t *testing.T) {
	w := newTestManager(t).withRefs()
	for name, c := range map[string]struct{ ref, base, want, says string }{
		"branch":          {"other", "", "two other origin/other", ""},
		"full-branch":     {"refs/heads/other", "", "two other origin/other", ""},
		"remote-branch":   {"origin/other", "", "two", "without a branch"},
		"head":            {"HEAD", "", "one", "without a branch"},
		"tag":             {"v2", "", "hotfix", "checked out v2"},
		"annotated-tag":   {"v1", "", "one", "checked out v1"},
		"short-commit":    {w.sh("git -C seed rev-parse --short other"), "", "two", "without a branch"},
		"unfetched":       {w.sh("git -C seed rev-parse HEAD"), "", "review", "without a branch"},
		"pull-request":    {"pull/7/head", "", "review", "without a branch"},
		"typing-error":    {"ohter", "", "one ohter", "created the branch ohter from main"},
		"base":            {"fix", "other", "two fix", "created the branch fix from other"},
		"base-tag":        {"fix/a", "v2", "hotfix fix/a", "from v2"},
		"named-like-tag":  {"v2", "other", "two v2", "created the branch v2"},
		"like-a-request":  {"pull/fix/login", "", "one pull/fix/login", "created"},
		"unused-base":     {"other", "v1", "two other origin/other", "was not created from v1"},
		"missing-base":    {"fix", "none", "", "the base none is not"},
		"missing-unused":  {"other", "none", "", "the base none is not"},
		"option-as-base":  {"fix", "--orphan", "", "not a branch name"},
		"missing-commit":  {strings.Repeat("a", 40), "", "", "cannot check out"},
		"missing-request": {"pull/8/head", "", "", "cannot check out"},
	} {
		got, err := w.Create(t.Context(), wire.WorkspaceRequest{
			Name:    name,
			BaseRef: c.base,
			Repos:   []wire.WorkspaceRepo{{URL: "file://" + w.repo, Branch: c.ref}},
		})
		if err != nil {
			if c.want != "" || !strings.Contains(err.Error(), c.says) || mayExist(w.Dir+"/"+name) {
				t.Errorf("%s: Create: got %v, want an error only if expected, with its cause and no directory left", name, err)
			}
			continue
		}

		has := w.sh("cd " + got.Path + " && echo $(cat file; git branch --show-current; git rev-parse --abbrev-ref @{u} 2>/dev/null)")
		if has != c.want || !strings.Contains(strings.Join(got.CheckoutNotes, "\n"), c.says) {
			t.Errorf("%s: has %q, and says %q", name, has, got.CheckoutNotes)
		}

		if done := w.removeOrKeep(name); done.KeptDir != nil {
			t.Errorf("%s: a new checkout has the work %+v", name, done.Unsaved)
		}
	}
}

func TestSubmodulesAreClonedOrNamed(t *testing.T) {
	w := newTestManager(t).withSubmodule()
	repos := []wire.WorkspaceRepo{{URL: w.repo}}
	w.create(wire.WorkspaceRequest{Name: "a", Repos: repos})
	w.sh("git -C workspaces/a/lib ls-files --error-unmatch file && mv lib.git away")
	notes := w.create(wire.WorkspaceRequest{Name: "b", Repos: repos}).CheckoutNotes
	_, retry, _ := strings.Cut(strings.Join(notes, ""), "MACHINE -- ")
	w.sh("mv away lib.git && " + retry + " && test -e workspaces/b/lib/file")
}

func TestSecondCheckoutDownloadsLittleAndIsIndependent(t *testing.T) {
	w := newTestManager(t)
	w.sh(`cd seed && head -c 500000 /dev/urandom >big && git add big && git commit -qm big && git push -q ../repo.git other && cd .. &&
		printf '#!/bin/sh\nsh -c "$2" | tee %s/received\n' "$PWD" >relay && chmod +x relay &&
		git config -f home/.gitconfig core.sshCommand "$PWD/relay" && git config -f home/.gitconfig ssh.variant simple`)
	repos := []wire.WorkspaceRepo{{URL: "localhost:" + w.repo}}
	w.create(wire.WorkspaceRequest{Name: "a", Repos: repos})
	w.sh("test $(wc -c <received) -gt 500000")
	w.create(wire.WorkspaceRequest{Name: "b", Repos: repos})
	w.sh("test $(wc -c <received) -lt 5000 && for p in workspaces/a/.git/objects/pack/*.pack; do chmod u+w $p; head -c 1000 $p >cut && cat cut >$p; done && git -C workspaces/b fsck")
	w.create(wire.WorkspaceRequest{Name: "c", Repos: repos})
	w.sh("git -C workspaces/c fsck")
}

func TestChangedOriginCanBeRestoredOrKept(t *testing.T) {
	w := newTestManager(t)
	req := wire.WorkspaceRequest{Name: "a", Repos: []wire.WorkspaceRepo{{URL: w.repo}}}
	w.create(req)
	const change = "git -C workspaces/a remote set-url origin /fork.git"
	w.sh(change)
	_, restore, _ := strings.Cut(hint(w.enter("a")), "MACHINE -- ")
	w.sh(restore)
	if err := w.enter("a"); err != nil {
		t.Error(err)
	}

	w.sh(change)
	req.Repos[0].URL = "/fork.git"
	w.create(req)
	if err := w.enter("a"); err != nil {
		t.Error(err)
	}
}

func TestFirstLineChoosesTheInterpreter(t *testing.T) {
	w := newTestManager(t)
	const strict = "#!/bin/sh -e\nmissing-tool\necho ready\n"
	for name, c := range map[string]struct{ script, shell, code string }{
		"option":      {strict, "", wire.CodeWorkspaceFailed},
		"named-shell": {strict, "/bin/sh", ""},
		"no-line":     {"false\ntrue\n", "", ""},
		"program":     {"#!/usr/bin/env cat\nexit 1\n", "", ""},
		"missing":     {"#!/no/python\n", "", wire.CodeToolMissing},
	} {
		w.create(wire.WorkspaceRequest{Name: name, PrepareScript: c.script, CleanupScript: c.script, ScriptShell: c.shell})
		_, cleanErr := w.RunCleanupScript(t.Context(), name, nil, func() (int, error) { return 0, nil })
		if err := w.enter(name); code(err) != c.code || code(cleanErr) != c.code {
			t.Errorf("%s: %v, %v", name, err, cleanErr)
		}
	}

	if got := hint(w.enter("option")); !strings.Contains(got, "~/.local/bin") {
		t.Errorf("the hint for a missing tool is %q", got)
	}

	w.sh(`f=workspaces/.records/option.json && sed 's/,"by_first_line":true//' $f >edited && cat edited >$f`)
	if err := w.enter("option"); err != nil {
		t.Errorf("the script of an older agent has changed its meaning: %v", err)
	}
}
