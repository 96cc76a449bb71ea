package proxy

import (
	"os"
	"path/filepath"
	"testing"

	"fleet.example/fleet/core/secret"
)

func TestSourceFollowsStoredSetting(t *testing.T) {
	const service, stored = "http://service:80", "http://stored:80"
	type step func(data string) error
	store := Setting{URL: secret.FromString(stored)}.Store
	off := Setting{IsExplicit: true}.Store
	damage := func(data string) error { return os.WriteFile(filepath.Join(data, SettingFile), []byte("x"), 0o600) }
	remove := func(data string) error { return os.Remove(filepath.Join(data, SettingFile)) }

	for _, c := range []struct {
		name  string
		steps []step
		want  string
	}{
		{"nothing stored", nil, service},
		{"stored", []step{store}, stored},
		{"turned off", []step{store, off}, ""},
		{"damaged later", []step{store, damage}, stored},
		{"damaged from the start", []step{damage}, service},
		{"removed", []step{store, remove}, service},
	} {
		t.Run(c.name, func(t *testing.T) {
			source := SettingSource{DataDir: t.TempDir(), ServiceEnvSetting: Setting{URL: secret.FromString(service)}}
			got := source.Current()
			for _, change := range c.steps {
				if err := change(source.DataDir); err != nil {
					t.Fatal(err)
				}
				got = source.Current()
			}

			if got.URLWithoutCredentials() != c.want {
				t.Errorf("got %q, want %q", got.URLWithoutCredentials(), c.want)
			}
		})
	}
}
