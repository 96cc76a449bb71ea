package login

import (
	"slices"
	"testing"
)

func TestShellKeepsOnlyVariablesOfEveryLogin(t *testing.T) {
	env := []string{"PATH=/opt/bin", "AWS_SECRET_ACCESS_KEY=x", "LC_TIME=de_DE", "JAVA_HOME=/j", "OLD=1", "http_proxy=p", "TMUX=t"}
	got := filterAllowlistedEnv(env, "JAVA_HOME=\"/j\"\n#OLD=1\n export http_proxy=p")
	if want := []string{"PATH=/opt/bin", "LC_TIME=de_DE", "JAVA_HOME=/j", "http_proxy=p"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func FuzzSystemEnvironment(f *testing.F) {
	f.Add("A=1\nexport B=2\n=\n#")
	f.Fuzz(func(t *testing.T, system string) {
		if got := filterAllowlistedEnv([]string{"PATH=/bin"}, system); !slices.Equal(got, []string{"PATH=/bin"}) {
			t.Errorf("got %q", got)
		}
	})
}
