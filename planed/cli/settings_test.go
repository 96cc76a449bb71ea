//go:build integration

package cli

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestVariableOverridesSettingsFile(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "planed.conf")
	if err := os.WriteFile(file, []byte("# the plane\ndata = /data\r\n\ntls-cert=a=b\n"), 0o600); err != nil {
		t.Fatal(err)
	}

	env := map[string]string{"PLANED_CONFIG": file, "PLANED_DATA": "/other", "PLANED_LOG_JSON": "true"}
	got, err := loadSettings(func(name string) string { return env[name] }, serveCommand("").Flags.Names())
	if want := map[string]string{"data": "/other", "tls-cert": "a=b", "log-json": "true"}; err != nil || !maps.Equal(got, want) {
		t.Errorf("got %v, %v", got, err)
	}

	for _, bad := range []string{"date = /data", "data", "data = a\ndata = b"} {
		if _, err := parseSettings(bad, []string{"data"}); err == nil {
			t.Errorf("%q is accepted", bad)
		}
	}
}

func FuzzParseSettings(f *testing.F) {
	f.Add("# comment\ndata = /data\nlisten=:1 :2\n")
	f.Add("=\n")
	flags := []string{"data", "listen"}
	f.Fuzz(func(t *testing.T, text string) {
		settings, _ := parseSettings(text, flags)
		for name := range settings {
			if !slices.Contains(flags, name) {
				t.Errorf("%q is accepted", name)
			}
		}
	})
}
