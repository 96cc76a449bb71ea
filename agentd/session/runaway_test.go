package session

import (
	"testing"
	"time"
)

func TestBackgroundProcessesAreKilledOnlyAfterMinuteAtLimit(t *testing.T) { // R34
	for _, c := range []struct {
		name   string
		blamed []string // in each sweep, 30 seconds apart
		want   bool
	}{
		{"an ordinary day", []string{"", "", "", ""}, false},
		{"two short peaks", []string{"a", "a", "", "a", "a"}, false},
		{"one session after another", []string{"a", "a", "b", "b"}, false},
		{"a runaway", []string{"a", "a", "a"}, true},
	} {
		var m Manager
		killed := false
		for i, session := range c.blamed {
			killed = m.isOverdue(session, time.Unix(int64(30*i), 0)) || killed
		}
		if killed != c.want {
			t.Errorf("%s: got killed=%t, want %t", c.name, killed, c.want)
		}
	}
}
