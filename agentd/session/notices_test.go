package session

import (
	"strings"
	"testing"
)

func TestNoticesOnlyIncrease(t *testing.T) {
	dir := t.TempDir() + "/sessions"
	for _, step := range []struct {
		name, current string
		want          uint64
	}{
		{"idle", "", 0},
		{"first question", "a", 1},
		{"still waiting", "a", 1},
		{"answered as the second asks", "b", 2},
		{"answered", "", 2},
		{"both ask again", "a b", 4},
	} {
		restarted := &Manager{SessionsDir: dir}
		if got := restarted.countNewNotices(strings.Fields(step.current)); got != step.want {
			t.Errorf("%s: the total is %d, want %d", step.name, got, step.want)
		}
	}
}
