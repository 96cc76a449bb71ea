package oom

import (
	"os"
	"testing"
)

func TestOnlyTheExpectedScoreIsReplaced(t *testing.T) {
	for _, c := range []struct{ before, old, score, want string }{
		{"0\n", defaultScore, protectedScore, "-900"},
		{"200\n", defaultScore, protectedScore, "200\n"},
		{"-1000\n", defaultScore, protectedScore, "-1000\n"},
		{"-900\n", protectedScore, defaultScore, "0"},
		{"-500\n", protectedScore, defaultScore, "-500\n"},
	} {
		dir := t.TempDir()
		file := dir + "/7/oom_score_adj"
		if err := os.Mkdir(dir+"/7", 0o700); err != nil {
			t.Fatal(err)
		}

		if err := os.WriteFile(file, []byte(c.before), 0o600); err != nil {
			t.Fatal(err)
		}

		procfs(dir).replaceScore(7, c.old, c.score)
		if got, _ := os.ReadFile(file); string(got) != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

func TestKillsAreReadFromVMStat(t *testing.T) {
	for text, want := range map[string]uint64{"drop_slab 1\noom_kill 12\npgmigrate_fail 3\n": 12, "drop_slab 1\n": 0, "oom_kill x": 0} {
		dir := t.TempDir()
		if err := os.WriteFile(dir+"/vmstat", []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := procfs(dir).killCount(); got != want {
			t.Errorf("%q: got %d", text, got)
		}
	}
}
