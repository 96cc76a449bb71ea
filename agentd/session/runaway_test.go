package session

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
)

func TestBackgroundProcessesAreKilledOnlyAfterMinuteAtLimit(t *testing.T) { // R34
	for _, c := range []struct {
		name   string
		limits []int // the limit that is reached in each sweep, 30 seconds apart
		killed bool
	}{
		{"an ordinary day", []int{0, 0, 0, 0}, false},
		{"a short peak", []int{100, 100, 0, 100, 100}, false},
		{"other programs have most tasks", []int{200, 200, 200}, false},
		{"a runaway", []int{100, 100, 100}, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			parent := t.TempDir()
			for dir, tasks := range map[string]int{"large": 40, "large/script": 40, "small": 5} {
				dir = filepath.Join(parent, dir)
				if err := os.MkdirAll(dir, 0o700); err != nil {
					t.Fatal(err)
				}
				for name, text := range map[string]string{"cgroup.threads": strings.Repeat("7\n", tasks), "cgroup.kill": ""} {
					if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
						t.Fatal(err)
					}
				}
			}
			m := &Manager{Log: hclog.NewNullLogger()}
			for i, limit := range c.limits {
				m.killRunaway(parent, limit, time.Unix(int64(30*i), 0))
			}
			for session, want := range map[string]bool{"large": c.killed, "small": false} {
				if written, _ := os.ReadFile(filepath.Join(parent, session, "cgroup.kill")); (len(written) > 0) != want {
					t.Errorf("the %s session: got %q in cgroup.kill, want killed=%t", session, written, want)
				}
			}
		})
	}
}
