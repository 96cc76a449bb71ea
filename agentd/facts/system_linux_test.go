package facts

import (
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestRebootIsDueAfterMarkerOrChangedKernel(t *testing.T) {
	for _, c := range []struct {
		files []string
		want  bool
	}{
		{nil, false},
		{[]string{"lib/modules/6.1/modules.dep", "lib/modules/6.0/modules.dep"}, false},
		{[]string{"lib/modules/6.2/modules.dep"}, true},
		{[]string{"lib/modules/6.1/modules.dep", "run/reboot-required"}, true},
		{[]string{"run/reboot-needed"}, true},
		{[]string{"lib/modules/6.1/modules.dep", "lib/modules/6.10/modules.dep", "boot/vmlinuz-6.10"}, true},
		{[]string{"lib/modules/6.1/modules.dep", "lib/modules/6.2/vmlinuz"}, true},
		{[]string{"lib/modules/6.1/modules.dep", "lib/modules/6.2/modules.dep"}, false},
		{[]string{"lib/modules/6.1/modules.dep", "lib/modules/6.0/vmlinuz"}, false},
	} {
		root := t.TempDir()
		for _, name := range c.files {
			write(t, filepath.Join(root, name), "")
		}
		if got := needsReboot(root, "6.1", time.Time{}); got != c.want {
			t.Errorf("%v: got %t", c.files, got)
		}
		marked := strings.Contains(strings.Join(c.files, " "), "run/")
		if got := needsReboot(root, "6.1", time.Now()); got != marked {
			t.Errorf("%v: got %t after a reboot that has kept the kernel", c.files, got)
		}
	}
}

func TestOSReleaseValuesLoseTheirQuotes(t *testing.T) {
	const text = "VERSION_ID='9.4'\nID_LIKE=\"rhel fedora\"\nID=\"rocky\"\n"
	if id, version := osReleaseValue(text, "ID"), osReleaseValue(text, "VERSION_ID"); id != "rocky" || version != "9.4" {
		t.Errorf("got %q and %q", id, version)
	}
}

func TestOnlyKernelsOfOneFlavourAreCompared(t *testing.T) {
	for _, c := range []struct {
		installed, running string
		want               bool
	}{
		{"6.1.0-18-amd64", "6.1.0-9-amd64", true},
		{"6.1.0-18-rt-amd64", "6.1.0-9-amd64", false},
		{"5.14.0-427.2.1.el9_4.x86_64", "5.14.0-427.el9.x86_64", true},
		{"5.14.0-362.24.1.el9_3.x86_64", "5.14.0-427.el9.x86_64", false},
		{"6.12.43+deb13-amd64", "6.1.0-38-amd64", true},
		{"6.12.43+deb13-cloud-amd64", "6.1.0-38-amd64", false},
		{"6.12.12+bpo-amd64", "6.1.0-38-amd64", true},
		{"6.12.43+deb13+1-amd64", "6.12.43+deb13-amd64", true},
		{"5.14.0-503.14.1.el9_5.0.1.x86_64", "5.14.0-503.14.1.el9_5.x86_64", true},
		{"5.14.0-503.14.1.el9_5.x86_64", "5.14.0-503.14.1.el9_5.0.1.x86_64", false},
		{"5.14.0-503.14.1.el9_5.x86_64+rt", "5.14.0-427.el9.x86_64", false},
		{"6.11.4-301.fc41.x86_64", "6.11.4-301.fc40.x86_64", true},
		{"6.12.43+deb13-amd64", "6.12.43+deb13-amd64", false},
	} {
		if got := isNewerKernel(c.installed, c.running); got != c.want {
			t.Errorf("%+v: got %t", c, got)
		}
	}
}
