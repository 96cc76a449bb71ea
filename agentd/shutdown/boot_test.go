package shutdown

import "testing"

func TestBootIDChangesWithKernelAndFirstProcess(t *testing.T) {
	const stat = "1 (a b) c) S 0 1 1 0 -1 4194560 9 9 9 9 1 1 1 1 20 0 1 0 4711 170000384 3000"
	for _, c := range []struct{ kernel, stat, want string }{
		{"k\n", stat, "k.4711"},
		{"k\n", "", "k"}, // hidepid hides the first process
		{"", stat, ""},
	} {
		m := machineWith(t, map[string]string{"proc/sys/kernel/random/boot_id": c.kernel, "proc/1/stat": c.stat}, nil)
		if got := m.bootID(); got != c.want {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}

func TestRebootIsToldFromPowerOff(t *testing.T) {
	for _, c := range []struct {
		file, text, program, answer string
		want                        bool
	}{
		{"run/systemd/system/x", "", "systemctl", "412 reboot.target start waiting", true},
		{"run/systemd/system/x", "", "systemctl", "", false},
		{"run/openrc/softlevel", "reboot", "", "", true},
		{"run/openrc/softlevel", "shutdown", "", "", false},
		{"run/initctl", "", "runlevel", "2 6", true},
		{"run/initctl", "", "runlevel", "2 0", false},
	} {
		if got := machineWith(t, map[string]string{c.file: c.text}, map[string]string{c.program: c.answer}).rebooting(); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}
