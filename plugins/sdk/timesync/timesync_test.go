package timesync

import (
	"os/exec"
	"testing"
)

// Shell functions stand in for both programs, and PATH is empty, so that no clock is set.
func TestSetByOrderSendsTimeOfComputer(t *testing.T) {
	const stubs = `PATH=/nonexistent; date() { echo 1700000000; }; fleet() { last=$*; }; `
	for _, c := range []struct {
		goos string
		root bool
		want string
	}{
		{"linux", true, "date -u -s @1700000000"},
		{"linux", false, "sudo -n date -u -s @1700000000"},
		{"darwin", false, "sudo -n date -u -f %s 1700000000"},
	} {
		out, err := exec.Command("/bin/sh", "-c", stubs+SetByOrder(c.goos, c.root)+`; echo "$last"`).CombinedOutput()
		if want := "run MACHINE --repair -- " + c.want + "\n"; err != nil || string(out) != want {
			t.Errorf("want %q, got %q, %v", want, out, err)
		}
	}
}
