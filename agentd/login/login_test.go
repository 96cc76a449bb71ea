package login

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"syscall"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

func TestPathKeepsDirectoriesOfService(t *testing.T) {
	ctx := NewContext(t.Context(), &wire.SSHLoginEnv{Env: []wire.Bytes{"PATH=/opt/bin:/bin"}})
	if got := lookupEnv(MergeEnviron(ctx, []string{"PATH=/sbin:/bin"}), "PATH"); got != "/opt/bin:/bin:/sbin" {
		t.Errorf("PATH is %s", got)
	}
}

func TestLocaleOfServiceDoesNotOverrideLogin(t *testing.T) {
	for kv, want := range map[wire.Bytes]string{"LANG=fr_FR.UTF-8": "", "A=b": "POSIXde"} {
		env := MergeEnviron(NewContext(t.Context(), &wire.SSHLoginEnv{Env: []wire.Bytes{kv}}), []string{"LC_ALL=POSIX", "LANGUAGE=de"})
		if got := lookupEnv(env, "LC_ALL") + lookupEnv(env, "LANGUAGE"); got != want {
			t.Errorf("with %s, the session has %q", kv, env)
		}
	}
}

// A login's XDG_RUNTIME_DIR outside /run/user must reach sessions. On hosts without logind, rootless docker and
// podman tell people to set this variable themselves.
func TestOwnRuntimeDirectoryOfLoginIsPassedOn(t *testing.T) {
	for dir, want := range map[string]bool{"/home/dana/.docker/run": true, "/run/user/1000": false} {
		kv := "XDG_RUNTIME_DIR=" + dir
		if got := slices.Contains(Capture(t.Context(), t.TempDir(), []string{kv}).Env, wire.Bytes(kv)); got != want {
			t.Errorf("%s is passed on: %v", kv, got)
		}
	}
}

func TestLimitsChangeOnlyWhereTheyCan(t *testing.T) {
	var limits LimitComparer
	if got := limits.LimitsToSet(NewContext(t.Context(), &wire.SSHLoginEnv{Limits: InheritedLimits(t.Context())})); got != nil {
		t.Errorf("equal limits need the changes %v", got)
	}
	limits.processLimits = []wire.ResourceLimit{{Resource: syscall.RLIMIT_NOFILE, Soft: 10, Hard: 20}}
	got := limits.LimitsToSet(NewContext(t.Context(), &wire.SSHLoginEnv{Limits: []wire.ResourceLimit{{Resource: syscall.RLIMIT_NOFILE, Soft: 30, Hard: 40}, {Resource: 99}}}))
	if want := []wire.ResourceLimit{{Resource: syscall.RLIMIT_NOFILE, Soft: 20, Hard: 20}}; !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestKeptLoginHasEveryByte(t *testing.T) {
	dir, want := t.TempDir(), &wire.SSHLoginEnv{Env: []wire.Bytes{"A=\xff\n"}, Umask: 0o27}
	if got, err := Load(dir); got != nil || err != nil {
		t.Errorf("without a file: %v, %v", got, err)
	}

	if err := Save(dir, want); err != nil {
		t.Fatal(err)
	}
	if got, err := Load(dir); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, %v", got, err)
	}
	if err := os.WriteFile(filepath.Join(dir, agentpath.LoginEnvFile), []byte(`{"env":["=x"]}`), 0o600); err != nil {
		t.Fatal(err)
	}

	if _, err := Load(dir); err == nil {
		t.Error("a damaged file is accepted")
	}
}

func TestOnlyUnintendedGroupsAreReported(t *testing.T) {
	for _, c := range []struct {
		name              string
		inherited         bool
		own, atStart, now []int
		want              string
	}{
		{"no change", true, []int{2, 1, 1}, []int{1, 2}, []int{1, 2}, "<nil>"},
		{"an old user manager", true, []int{1, 2}, []int{1, 3}, []int{1, 3}, "&{[2] [3]}"},
		{"a container with other groups", false, []int{1, 2}, []int{1, 3}, []int{1, 3}, "<nil>"},
		{"a change in that container", false, []int{1, 2, 4}, []int{1, 3, 4}, []int{1, 3, 5}, "&{[4] [5]}"},
	} {
		g := GroupWatcher{FromServiceManager: c.inherited}
		g.difference(c.own, c.atStart)
		if got := fmt.Sprint(g.difference(c.own, c.now)); got != c.want {
			t.Errorf("%s: got %s, want %s", c.name, got, c.want)
		}
	}
}

func TestLostGroupIsReportedAfterRestart(t *testing.T) { // R33
	file := filepath.Join(t.TempDir(), "groups")
	for _, c := range []struct {
		name     string
		own, now []int
		want     string
	}{
		{"the first start", []int{1, 2, 9}, []int{1, 2}, "<nil>"},
		{"a start from an old login", []int{1, 2, 9}, []int{1}, "&{[2] []}"},
		{"another one", []int{1, 2, 9}, []int{1}, "&{[2] []}"},
		{"a start from a new login", []int{1, 9}, []int{1}, "<nil>"},
		{"the group is now given on purpose", []int{1, 2, 9}, []int{1}, "<nil>"},
	} {
		g := GroupWatcher{RecordFile: file}
		if got := fmt.Sprint(g.difference(c.own, c.now)); got != c.want {
			t.Errorf("%s: got %s, want %s", c.name, got, c.want)
		}
	}
}

const environmentD = "# A=comment\nB = \"$A b\"\nC=${NONE:-c}${A:+:$A}${NONE:+x}\nnonsense\nD=${NONE:-${A}}${A:-${B}}${\n"

func TestEnvironmentDExpandsVariables(t *testing.T) {
	if got := strings.Join(addAssignments([]string{"A=a"}, environmentD), ","); got != "A=a,B=a b,C=c:a,D=aa${" {
		t.Errorf(`got %q, want "A=a,B=a b,C=c:a,D=aa${"`, got)
	}
}

func TestEnvironmentDReadsQuotesAsSystemdDoes(t *testing.T) {
	for value, want := range map[string]string{`"$A"/bin`: "a/bin", `pa$$word`: "pa$word", `a\ b `: "a b", `"a \"b\" \c"`: `a "b" \c`,
		"one\\\ntwo": "onetwo", `it's`: "it's", `'a\' "b "`: `a\b `, ``: ""} {
		if got := strings.Join(addAssignments([]string{"A=a"}, "B="+value+"\nC=c"), ","); got != "A=a,B="+want+",C=c" {
			t.Errorf("%s: got %s", value, got)
		}
	}
}

func FuzzEnvironmentD(f *testing.F) {
	f.Add(environmentD)
	f.Add("A=a\n" + strings.Repeat("A=$A$A\n", 64))
	f.Fuzz(func(t *testing.T, text string) {
		if all := strings.Join(addAssignments(nil, text), ""); len(all) > len(text)+maxEnv || strings.ContainsRune(all, 0) {
			t.Errorf("%d bytes of variables", len(all))
		}
	})
}
