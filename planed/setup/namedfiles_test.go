package setup

import (
	"path/filepath"
	"testing"
)

func FuzzCredentialSources(f *testing.F) {
	f.Add("[Service]\nLoadCredential=mail:/etc//mail/../password\nLoadCredential=hook\n")
	f.Add("LoadCredential=a:../b\nLoadCredential=\n LoadCredential = c:d")
	f.Fuzz(func(t *testing.T, unit string) {
		for _, path := range systemdCredentialSources(unit, "LoadCredential", "/etc/credstore") {
			if !filepath.IsAbs(path) || path != filepath.Clean(path) {
				t.Errorf("%q is not a clean absolute path", path)
			}
		}
		if paths := systemdCredentialSources(unit+"\nLoadCredential=\n", "LoadCredential", "/etc/credstore"); len(paths) > 0 {
			t.Errorf("an empty assignment leaves %q", paths)
		}
	})
}
