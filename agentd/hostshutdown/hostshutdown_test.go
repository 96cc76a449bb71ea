package hostshutdown

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// machineWith returns a machine with these files, whose programs print these answers.
func machineWith(t *testing.T, files, answers map[string]string) system {
	m := system{fsRoot: t.TempDir(), commandOutput: func(argv ...string) string { return answers[filepath.Base(argv[0])] }}
	for file, text := range files {
		file = filepath.Join(m.fsRoot, file)
		if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return m
}

func TestPending(t *testing.T) {
	now := time.Now()
	schedule := func(in time.Duration, mode string) map[string]string {
		text := fmt.Sprintf("USEC=%d\nWARN_WALL=1\nMODE=%s\n", now.Add(in).UnixMicro(), mode)
		return map[string]string{"run/systemd/system/x": "", "run/systemd/shutdown/scheduled": text}
	}

	systemd := map[string]string{"run/systemd/system/x": "", "run/nologin": ""}
	for name, c := range map[string]struct {
		files   map[string]string
		answers map[string]string // by the name of the program
		later   time.Duration
		want    bool
	}{
		"running":                 {files: systemd, answers: map[string]string{"busctl": "v b false", "systemctl": "degraded"}},
		"no answer":               {files: systemd},
		"stopping":                {files: systemd, answers: map[string]string{"systemctl": "stopping"}, want: true},
		"delayed by an inhibitor": {files: systemd, answers: map[string]string{"busctl": "v b true", "systemctl": "running"}, want: true},
		"in a minute":             {files: schedule(time.Minute, "reboot"), want: true},
		"just due":                {files: schedule(-time.Second, "poweroff"), want: true},
		"tonight":                 {files: schedule(14*time.Hour, "poweroff")},
		"long past":               {files: schedule(-time.Hour, "reboot")},
		"dry run":                 {files: schedule(time.Minute, "dry-reboot")},
		"no service manager":      {},
		"OpenRC":                  {files: map[string]string{"run/openrc/softlevel": "shutdown"}, want: true},
		"sysvinit":                {files: map[string]string{"run/initctl": ""}, answers: map[string]string{"runlevel": "2 6"}, want: true},
		"fresh nologin":           {files: map[string]string{"etc/nologin": ""}, want: true},
		"old nologin":             {files: map[string]string{"etc/nologin": ""}, later: time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			m := machineWith(t, c.files, c.answers)
			if got := m.isShutdownPending(now.Add(c.later)); got != c.want {
				t.Errorf("got %v", got)
			}
		})
	}
}

func FuzzDryRunIsNoSchedule(f *testing.F) {
	f.Add("USEC=1\nMODE=reboot")
	f.Add("USEC=99999999999999999999\n=")
	f.Fuzz(func(t *testing.T, text string) {
		if at, scheduled := parseScheduledShutdown(text + "\nMODE=dry-halt\n"); scheduled {
			t.Errorf("got %v", at)
		}
	})
}

func TestSlowSystemdIsAskedAgain(t *testing.T) {
	answers := []string{"v b false", timedOutOutput, "stopping"}
	m := system{fsRoot: t.TempDir(), commandOutput: func(...string) (answer string) {
		answer, answers = answers[0], answers[1:]
		return answer
	}}
	if err := os.MkdirAll(filepath.Join(m.fsRoot, "run/systemd/system"), 0o755); err != nil {
		t.Fatal(err)
	}
	if !m.isShutdownUnderway(time.Now()) {
		t.Error("the shutdown went unnoticed")
	}
}
