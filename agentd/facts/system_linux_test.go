package facts

import (
	"path/filepath"
	"testing"
)

func TestRebootIsDueAfterMarkerOrRemovedKernel(t *testing.T) {
	for _, c := range []struct {
		files []string
		want  bool
	}{
		{nil, false},
		{[]string{"lib/modules/6.1/modules.dep", "lib/modules/6.0/modules.dep"}, false},
		{[]string{"lib/modules/6.2/modules.dep"}, true},
		{[]string{"lib/modules/6.1/modules.dep", "run/reboot-required"}, true},
		{[]string{"run/reboot-needed"}, true},
	} {
		root := t.TempDir()
		for _, name := range c.files {
			write(t, filepath.Join(root, name), "")
		}
		if got := needsReboot(root, "6.1"); got != c.want {
			t.Errorf("%v: got %t", c.files, got)
		}
	}
}

func TestOSReleaseValuesLoseTheirQuotes(t *testing.T) {
	const text = "VERSION_ID='9.4'\nID_LIKE=\"rhel fedora\"\nID=\"rocky\"\n"
	if id, version := osReleaseValue(text, "ID"), osReleaseValue(text, "VERSION_ID"); id != "rocky" || version != "9.4" {
		t.Errorf("got %q and %q", id, version)
	}
}
