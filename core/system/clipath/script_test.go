package clipath

import (
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
)

func TestJobsShareMuxOnlyWithSameCredentials(t *testing.T) { // R32
	key := filepath.Join(t.TempDir(), "key")
	for _, row := range []struct {
		name   string
		change func(t *testing.T)
		want   string
	}{
		{"nothing", func(*testing.T) {}, "shared"},
		{"a variable of the script", func(t *testing.T) { t.Setenv("BUILD_NUMBER", "2") }, "shared"},
		{"the directory", func(t *testing.T) { t.Chdir("/") }, "shared"},
		{"strict mode", func(t *testing.T) { t.Setenv("FLEET_STRICT", "1") }, "shared"},
		{"the invitation", func(t *testing.T) { t.Setenv("FLEET_INVITE", "second") }, "own"},
		{"the plane", func(t *testing.T) { t.Setenv("FLEET_PLANE", "https://other.example") }, "own"},
		{"the proxy", func(t *testing.T) { t.Setenv("https_proxy", "http://other.example") }, "own"},
		{"the key's content", func(*testing.T) { os.WriteFile(key, []byte("second key"), 0o600) }, "own"},
		{"a key in a pipe", func(*testing.T) { os.Remove(key); syscall.Mkfifo(key, 0o600) }, "none"},
		{"a relative plugin directory", func(t *testing.T) { t.Setenv("FLEET_PLUGIN_DIR", "plugins") }, "none"},
	} {
		t.Run(row.name, func(t *testing.T) {
			os.Remove(key)
			if err := os.WriteFile(key, []byte("key"), 0o600); err != nil {
				t.Fatal(err)
			}
			t.Setenv("FLEET_SIGN_KEY", key)
			t.Setenv("FLEET_INVITE", "first")

			first := ScriptMuxLink(os.Getenv, "/run", "/bin/fleet-host")
			row.change(t)
			got := "own"
			switch ScriptMuxLink(os.Getenv, "/run", "/bin/fleet-host") {
			case "":
				got = "none"
			case first:
				got = "shared"
			}
			if got != row.want {
				t.Errorf("got %s, want %s", got, row.want)
			}
		})
	}
}

func TestScriptMuxInheritsNoSecretOfItsJob(t *testing.T) { // R32
	got := ScriptMuxEnviron([]string{"PATH=/bin", "DB_PASSWORD=x", "RUNNER_TRACKING_ID=1", "SSH_AUTH_SOCK=/a", "HOME=/h"})
	if want := []string{"HOME=/h", "PATH=/bin"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
