package tasklimit

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const (
	slice = "sys/fs/cgroup/user.slice/"
	unit  = slice + "agent.service/"
)

// smallServer is an idle machine with 512 MB of memory.
var smallServer = map[string]string{
	"proc/loadavg":                "0.10 0.20 0.30 2/90 4711\n",
	"proc/sys/kernel/threads-max": "3654\n",
	"proc/sys/kernel/pid_max":     "32768\n",
	"proc/self/cgroup":            "0::/user.slice/agent.service\n",
	"proc/self/limits":            "Max stack size  8388608  unlimited  bytes\nMax processes  1827  1827  processes\n",
	slice + "pids.max":            "1205\n",
	slice + "pids.current":        "30\n",
	unit + "pids.max":             "3288\n",
	unit + "pids.current":         "20\n",
}

func TestReached(t *testing.T) { // R34
	for _, c := range []struct {
		name    string
		changes map[string]string
		want    int
	}{
		{"an ordinary day", nil, 0},
		{"exactly the reserve is free", map[string]string{slice + "pids.current": "1189"}, 0},
		{"one less is free", map[string]string{slice + "pids.current": "1190"}, 1205},
		{"the unit's limit", map[string]string{slice + "pids.max": "max", unit + "pids.current": "3288"}, 3288},
		{"two limits", map[string]string{slice + "pids.current": "3288", unit + "pids.current": "3288"}, 1205},
		{"no limit", map[string]string{slice + "pids.max": "max", slice + "pids.current": "2000"}, 0},
		{"a container's limit", map[string]string{"sys/fs/cgroup/pids.max": "100", "sys/fs/cgroup/pids.current": "99"}, 100},
		{"cgroup v1", map[string]string{"proc/self/cgroup": "5:cpu:/a\n4:pids:/b\n0::/c\n",
			"sys/fs/cgroup/pids/b/pids.max": "548", "sys/fs/cgroup/pids/b/pids.current": "548"}, 548},
		{"the machine's threads", map[string]string{"proc/loadavg": "9.00 9.00 9.00 1/3650 4711"}, 3654},
		{"the machine's PIDs", map[string]string{"proc/loadavg": "9.00 9.00 9.00 1/32470 4711", "proc/sys/kernel/threads-max": "250000"}, 32468},
		{"the tasks of other accounts", map[string]string{"proc/loadavg": "9.00 9.00 9.00 1/2000 4711"}, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := system{root: t.TempDir(), uid: 1000}
			for _, files := range []map[string]string{smallServer, c.changes} {
				for name, text := range files {
					path := filepath.Join(s.root, name)
					if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
						t.Fatal(err)
					}
					if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
						t.Fatal(err)
					}
				}
			}
			if got := s.reached(); got != c.want {
				t.Errorf("got the limit %d, want %d", got, c.want)
			}
		})
	}
}

func TestSystemWithoutProcHasNoLimit(t *testing.T) {
	if got := (system{root: t.TempDir(), uid: 1000}).reached(); got != 0 {
		t.Errorf("got the limit %d, want none", got)
	}
}

func TestOnlyMainCauseIsBlamed(t *testing.T) { // R34
	for _, c := range []struct {
		limit, tasks int
		want         bool
	}{
		{0, 5000, false},
		{1000, 3, false},
		{1000, 750, false},
		{1000, 751, true},
	} {
		if got := Blames(c.limit, c.tasks); got != c.want {
			t.Errorf("Blames(%d, %d) = %t, want %t", c.limit, c.tasks, got, c.want)
		}
	}
}

func FuzzPidsCgroups(f *testing.F) {
	f.Add("4:pids:/a/b\n0::/../../outside\n0::relative\n0::/")
	f.Fuzz(func(t *testing.T, membership string) {
		for _, dir := range pidsCgroups(membership) {
			if !strings.HasPrefix(dir, "/sys/fs/cgroup") || filepath.Clean(dir) != dir {
				t.Errorf("got %q, want a directory below /sys/fs/cgroup", dir)
			}
		}
	})
}
