package workspace

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

func TestRepositoriesGetDirectories(t *testing.T) {
	repo := func(url, branch, dir string) wire.WorkspaceRepo {
		return wire.WorkspaceRepo{URL: url, Branch: branch, Dir: dir}
	}

	for _, c := range []struct {
		words  []string
		branch string
		want   []wire.WorkspaceRepo
	}{
		{nil, "", nil},
		{[]string{"https://git.example/a.git"}, "", []wire.WorkspaceRepo{repo("https://git.example/a.git", "", "")}},
		{[]string{"git@git.example:team/a.git", "git@git.example:b", "/srv/c/.git", "ssh://git@git.example:22/d/"}, "task",
			[]wire.WorkspaceRepo{
				repo("git@git.example:team/a.git", "task", ""),
				repo("git@git.example:b", "task", "b"),
				repo("/srv/c/.git", "task", "c"),
				repo("ssh://git@git.example:22/d/", "task", "d"),
			}},
		{[]string{"u/a#one", "u/a#two/x", "u/b#three", "u/b"}, "main",
			[]wire.WorkspaceRepo{repo("u/a", "one", ""), repo("u/a", "two/x", "a-two-x"), repo("u/b", "three", "b-three"), repo("u/b", "main", "b-main")}},
	} {
		got, err := parseRepoArgs(c.words, c.branch)
		if err != nil || !cmp.Equal(got, c.want) {
			t.Errorf("%q: parseRepoArgs(c.words, c.branch): got %+v, error %v; want the repositories of this case", c.words, got, err)
		}
	}

	for _, words := range [][]string{{"u/a", "u/b", "v/b"}, {"#x"}, {""}} {
		if got, err := parseRepoArgs(words, ""); err == nil {
			t.Errorf(`%q: parseRepoArgs(words, ""): got %+v, want an error`, words, got)
		}
	}

	_, err := parseRepoArgs([]string{"https://s3cret@git.example/a.git#main"}, "")
	if f := fault.Of(err); f == nil || f.ExitStatus != fault.Usage || strings.Contains(f.Msg, "s3cret") || !strings.Contains(f.Hint, "--env-file") {
		t.Errorf(`parseRepoArgs: got %+v, want a fault with exit fault.Usage, message without "s3cret" and hint containing "--env-file"`, f)
	}

	if _, err := parseRepoArgs(nil, "x"); err == nil {
		t.Error("a branch of nothing")
	}
}
