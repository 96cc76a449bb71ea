package localstate

import (
	"maps"
	"os"
	"path/filepath"
	"testing"

	"fleet.example/fleet/core/fault"
)

func TestUnknownKeyIsError(t *testing.T) {
	home := t.TempDir()
	d := Dirs{UID: os.Getuid(), Getenv: func(k string) string {
		if k == "HOME" {
			return home
		}
		return ""
	}}

	if m, err := LoadSettings(d); err != nil || len(m) != 0 {
		t.Fatalf("LoadSettings: got %v, error %v; want nothing and no error", m, err)
	}

	path := filepath.Join(home, ".config/fleet/config.toml")
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}

	for text, want := range map[string]map[string]string{
		"plane = 'https://x'\nno_input = true\nparallel = 4\n": {"plane": "https://x", "no-input": "true", "parallel": "4"},
		"plan = 'x'\n":   nil,
		"plane = 3\n":    nil,
		"[table]\nx=1\n": nil,
		"[[transport]]\nname = 'a'\nhosts = ['*']\noptions = {k = 'v'}\n": {},
		"[[transport]]\nname = 'a'\nhost = ['*']\n":                       nil,
		"[[transport]]\nname = 'a'\nhosts = ['!b']\n":                     nil,
		"[[transport]]\nname = 'a'\nhosts = ['b,c']\n":                    nil,
		"[[transport]]\nhosts = ['*']\n":                                  nil,
		"= nonsense":                                                      nil,
	} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		m, err := LoadSettings(d)
		if want == nil && (err == nil || fault.Of(err).ExitStatus != fault.Usage) || want != nil && (err != nil || !maps.Equal(m, want)) {
			t.Errorf("%q: LoadSettings: got %v, error %v; want the settings of this case, or a usage error", text, m, err)
		}
	}
}
