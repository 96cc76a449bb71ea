package clipath

import (
	"os"
	"strings"
	"testing"
)

func TestSocketDirIsPrivate(t *testing.T) {
	run := t.TempDir()
	getenv := func(string) string { return run }
	if err := os.Chmod(run, 0o700); err != nil {
		t.Fatal(err)
	}

	if got := SocketDir(getenv, os.Getuid()); got != run+"/fleet" {
		t.Errorf("SocketDir: got %v, want fleet in the runtime directory", got)
	}
	if err := os.Chmod(run, 0o755); err != nil {
		t.Fatal(err)
	}
	if got := SocketDir(getenv, os.Getuid()); strings.HasPrefix(got, run) {
		t.Errorf("%s is below a directory that others can enter", got)
	}
}

func TestSocketDependsOnSettings(t *testing.T) {
	seen := map[string]string{}
	for _, name := range []string{"", "HOME", "XDG_STATE_HOME", "XDG_DATA_HOME", "XDG_CONFIG_HOME", "FLEET_PLUGIN_DIR"} {
		path := MuxSocket(func(k string) string {
			if k == name {
				return "/x"
			}
			return ""
		}, "/run", "/bin/fleet-host")
		if other, ok := seen[path]; ok {
			t.Errorf("%q and %q lead to the same socket", name, other)
		}
		seen[path] = name
	}
}

func TestProgramDirsEndWithSystemDirs(t *testing.T) {
	want := "/nonexistent/bin /nonexistent/lib/fleet /usr/lib/fleet /usr/libexec/fleet"
	if got := strings.Join(HelperSearchDirs("/nonexistent/bin/fleet"), " "); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
