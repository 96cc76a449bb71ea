package hostshutdown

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
		if got := machineWith(t, map[string]string{c.file: c.text}, map[string]string{c.program: c.answer}).isRebooting(); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}

func TestOpenRCRebootIsToldByItsCommandLine(t *testing.T) {
	for argv, want := range map[string]bool{"/sbin/openrc\x00reboot\x00": true, "openrc\x00shutdown\x00": false, "man\x00reboot\x00": false} {
		m := machineWith(t, map[string]string{"run/openrc/softlevel": "shutdown", "proc/2/cmdline": "", "proc/77/cmdline": argv}, nil)
		if got := m.isRebooting(); got != want {
			t.Errorf("%q: got %v", argv, got)
		}
	}
}

func TestBootIDChangesOnlyWithSoftReboot(t *testing.T) {
	files := map[string]string{"proc/sys/kernel/random/boot_id": "k", "run/systemd/system/x": "", "usr/lib/systemd/system/soft-reboot.target": ""}
	for answer, want := range map[string]string{
		"SoftRebootsCount=0\nFinishTimestampMonotonic=5\nActiveEnterTimestampMonotonic=9": "k",
		"SoftRebootsCount=2\nFinishTimestampMonotonic=0":                                  "k.s2",
		"FinishTimestampMonotonic=0\nActiveEnterTimestampMonotonic=3":                     "k", // the first boot has not finished
		"FinishTimestampMonotonic=5\nActiveEnterTimestampMonotonic=3":                     "k",
		"FinishTimestampMonotonic=5\nActiveEnterTimestampMonotonic=9":                     "k.s9",
		timedOutOutput: "k",
	} {
		if got := machineWith(t, files, map[string]string{"systemctl": answer}).bootID(); got != want {
			t.Errorf("%q: got %q, want %q", answer, got, want)
		}
	}
}

func TestBooting(t *testing.T) {
	for _, c := range []struct {
		file, text, state string
		want              bool
	}{
		{"run/systemd/system/x", "", "starting", true},
		{"run/systemd/system/x", "", timedOutOutput, true},
		{"run/systemd/system/x", "", "degraded", false},
		{"run/systemd/system/x", "", "", false}, // no D-Bus
		{"run/openrc/rc.starting/x", "", "", true},
		{"run/openrc/softlevel", "boot", "", true},
		{"run/openrc/softlevel", "default", "", false},
	} {
		if got := machineWith(t, map[string]string{c.file: c.text}, map[string]string{"systemctl": c.state}).isBooting(); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}

func TestSlowAnswerDoesNotHideSoftReboot(t *testing.T) {
	m := machineWith(t, map[string]string{
		"proc/sys/kernel/random/boot_id":            "k",
		"run/systemd/system/x":                      "",
		"usr/lib/systemd/system/soft-reboot.target": "",
	}, nil)

	answers := []string{timedOutOutput, timedOutOutput, "SoftRebootsCount=2"}
	m.commandOutput = func(...string) string {
		answer := answers[0]
		answers = answers[1:]
		return answer
	}

	if got := m.bootID(); got != "k.s2" {
		t.Errorf("got %q", got)
	}
}

func TestJustBooted(t *testing.T) {
	const container = "1 (init) S 0 1 1 0 -1 0 0 0 0 0 0 0 0 0 20 0 1 0 500000 0"
	for name, c := range map[string]struct {
		files map[string]string
		want  bool
	}{
		"early":              {map[string]string{"proc/uptime": "299.5 10.0"}, true},
		"late":               {map[string]string{"proc/uptime": "300.5 10.0"}, false},
		"early in container": {map[string]string{"proc/uptime": "5010.0 10.0", "proc/1/stat": container}, true},
		"late in container":  {map[string]string{"proc/uptime": "5310.0 10.0", "proc/1/stat": container}, false},
		"no /proc":           {nil, false},
	} {
		if got := machineWith(t, c.files, nil).justBooted(); got != c.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}
