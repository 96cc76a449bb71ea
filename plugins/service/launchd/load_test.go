package launchd

import (
	"context"
	"os"
	"os/exec"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/plugins/sdk"
)

// slowMac refuses to load a job for some time after a bootout.
type slowMac struct {
	sdk.Host
	loaded map[string]bool // by "gui" and "user"
	busy   time.Duration
	exit   int
	until  time.Time
}

func (*slowMac) Facts(context.Context) (sdk.Facts, error) { return sdk.Facts{UID: 501}, nil }

func (*slowMac) Stat(context.Context, string) (sdk.FileInfo, error) { return sdk.FileInfo{}, nil }

func (m *slowMac) Run(_ context.Context, c sdk.Command) (r sdk.Result, _ error) {
	domain, _, _ := strings.Cut(c.Argv[2], "/")
	switch verb := c.Argv[1]; {
	case verb == "print" && !m.loaded[domain]:
		r.Exit = 113
	case verb == "bootout":
		delete(m.loaded, domain)
		m.until = time.Now().Add(m.busy)
	case verb == "bootstrap" && time.Now().Before(m.until):
		r.Exit = m.exit
	case verb == "bootstrap":
		m.loaded[domain] = true
	}

	return r, nil
}

func TestReloadWaitsForLaunchdAndLeavesOneJob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, exit := range []int{5, 37} {
			m := &slowMac{loaded: map[string]bool{"gui": true, "user": true}, busy: 4 * time.Second, exit: exit}
			if err := (Manager{}).Reload(t.Context(), m, example()); err != nil || !m.loaded["gui"] || m.loaded["user"] {
				t.Errorf("exit code %d: loaded in %v, %v", exit, m.loaded, err)
			}
			m.busy = time.Hour
			if err := (Manager{}).Reload(t.Context(), m, example()); err == nil {
				t.Errorf("a lasting exit code %d counts as success", exit)
			}
		}
	})
}

func TestRestartCommandFindsDomain(t *testing.T) {
	dir := t.TempDir()
	fake := "#!/bin/sh\n" + `if [ "$1" = print ]; then [ "${2%%/*}" = "$LOADED" ]; else echo "$@"; fi`
	if err := os.WriteFile(dir+"/launchctl", []byte(fake), 0o755); err != nil {
		t.Fatal(err)
	}

	r, err := Manager{}.Render(t.Context(), sdk.Facts{UID: 501, Home: "/Users/dana"}, example())
	if err != nil {
		t.Fatal(err)
	}

	for domain, want := range map[string]string{"gui": "kickstart -k gui/501/", "user": "kickstart -k user/501/", "none": "bootstrap gui/501 /Users/"} {
		cmd := exec.Command(r.RestartArgv[0], r.RestartArgv[1:]...)
		cmd.Env = []string{"PATH=" + dir, "LOADED=" + domain}
		if out, err := cmd.Output(); err != nil || !strings.HasPrefix(string(out), want) {
			t.Errorf("%s: the command: got output %s, error %v; want output starting with %q and no error", domain, out, err, want)
		}
	}
}
