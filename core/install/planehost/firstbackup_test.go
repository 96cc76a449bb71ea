package planehost

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

func TestFirstBackupIsOutdatedOnlyByItsOwnPlanesNewRoot(t *testing.T) {
	const url = "https://a.example"
	for _, c := range []struct {
		name, url, pin        string
		isDeleted, isOutdated bool
	}{
		{name: "current", url: url, pin: "new"},
		{name: "former root", url: url, pin: "old", isOutdated: true},
		{name: "deleted", url: url, pin: "old", isDeleted: true},
		{name: "another plane", url: "https://b.example", pin: "old"},
	} {
		t.Run(c.name, func(t *testing.T) {
			state := t.TempDir()
			record := SetupRecord{ID: "setup", KeysDir: t.TempDir(), FirstLoginDone: true}
			path := filepath.Join(record.KeysDir, FirstBackupFile)
			err := errors.Join(record.Save(state), os.WriteFile(path+".json", fmt.Appendf(nil, `{"url":%q,"ca_pin":%q}`, c.url, c.pin), 0o600))
			if !c.isDeleted {
				err = errors.Join(err, os.WriteFile(path, nil, 0o600))
			}
			if err != nil {
				t.Fatal(err)
			}

			got := FirstBackupWithFormerRoot(state, []string{url}, func(pin string) bool { return pin == "new" })
			if (got == path) != c.isOutdated {
				t.Errorf("got %q, want outdated: %t", got, c.isOutdated)
			}
		})
	}
}
