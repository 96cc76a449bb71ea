package artifact

import (
	"bytes"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

const (
	productSerial = "sys/class/dmi/id/product_serial"
	boardSerial   = "sys/class/dmi/id/board_serial"
	productUUID   = "sys/class/dmi/id/product_uuid"
	serialCommand = "var/lib/fleet-join/serial-command"
	storedSerial  = "var/lib/fleet-join/serial"
	installation  = "var/lib/fleet-agent/root/installation"
)

// disk is a directory that stands for the root of a machine.
type disk struct {
	t    *testing.T
	root string
}

func newDisk(t *testing.T, files map[string]string) disk {
	d := disk{t, t.TempDir()}
	d.write(map[string]string{"var/lib/fleet-join/image-key": "the key"})
	d.write(files)
	return d
}

func (d disk) write(files map[string]string) {
	for name, text := range files {
		path := filepath.Join(d.root, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			d.t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text+"\n"), 0o600); err != nil {
			d.t.Fatal(err)
		}
	}
}

func (d disk) read(name string) string {
	text, _ := os.ReadFile(filepath.Join(d.root, name))
	return strings.TrimSpace(string(text))
}

// run runs commands after the functions of firstboot.sh, in which a second lasts a twentieth.
func (d disk) run(commands string) (said string, exit int) {
	functions, _, _ := bytes.Cut(firstBootScript, []byte("\nverb=$1"))
	script := strings.NewReplacer(" /sys/", " ./sys/", "=/var/", "=./var/", "=/etc/", "=./etc/").Replace(string(functions))
	cmd := exec.CommandContext(d.t.Context(), "sh", "-c", script+"\nsync() { :; }; sleep() { command sleep 0.05; }; serial_hangs=\n"+commands)
	cmd.Dir = d.root
	out, _ := cmd.CombinedOutput()
	return string(out), cmd.ProcessState.ExitCode()
}

func (d disk) describe() string {
	d.t.Helper()
	said, exit := d.run("describe || exit")
	if exit != 0 {
		d.t.Fatalf("exit %d: %s", exit, said)
	}
	return said
}

func TestPlaceholdersAreNoSerialNumbers(t *testing.T) {
	t.Parallel()
	for value, isNumber := range map[string]bool{
		"Not Available": false, "Unknown": false, "INVALID": false, "SYS-1234567890": false, "To Be Filled By O.E.M.": false,
		"Default string": false, "0123456789": false, "N/A": false, "Chassis Serial Number": false, "0000-0000": false, "   ": false,
		"FFFFFFFF-FFFF-FFFF-FFFF-FFFFFFFFFFFF": false, "SN-1": true, "0001": true, "NA-7": true, "10000000a3b4c5d6": true,
	} {
		d := newDisk(t, map[string]string{productSerial: value, boardSerial: "BOARD-7"})
		d.describe()
		want := "BOARD-7"
		if isNumber {
			want = value
		}
		if got := d.read(storedSerial); got != want {
			t.Errorf("%q: want %q, got %q", value, want, got)
		}
	}
}

func TestCopyAsksWithoutNumberIfCommandGivesNone(t *testing.T) {
	t.Parallel()
	for command, c := range map[string]struct{ serial, why string }{
		"echo half; exit 3":                      {"", "status 3"},
		"echo Not Specified":                     {"", "placeholder"},
		"exec sleep 600":                         {"", "longer than a minute"},
		"[ -e up ] && echo SN-1 || ! touch ./up": {"SN-1", ""},
	} {
		d := newDisk(t, map[string]string{serialCommand: command})
		if said := d.describe(); d.read(storedSerial) != c.serial || !strings.Contains(said, c.why) {
			t.Errorf("%s: want %+v, got %q after %q", command, c, d.read(storedSerial), said)
		}
	}
}

func TestKeysCountOnlyOnTheirHardware(t *testing.T) { // R7
	t.Parallel()
	port := func(name, address string) map[string]string {
		return map[string]string{"sys/class/net/" + name + "/device": "", "sys/class/net/" + name + "/address": address}
	}
	type files = map[string]string

	for name, c := range map[string]struct {
		first, then files
		keeps       bool
	}{
		"the same":        {files{productSerial: "SN-1", productUUID: "a"}, nil, true},
		"another number":  {files{productSerial: "SN-1"}, files{productSerial: "SN-2"}, false},
		"a first number":  {nil, files{productSerial: "SN-1"}, false},
		"no more number":  {files{productSerial: "SN-1"}, files{productSerial: ""}, false},
		"a late number":   {files{serialCommand: "echo SN-1", productUUID: "a"}, files{serialCommand: "false"}, true},
		"only the card":   {files{productSerial: "SN-1", "sys/block/mmcblk0/device/cid": "a"}, files{productSerial: ""}, false},
		"another UUID":    {files{productSerial: "SN-1", productUUID: "a"}, files{productUUID: "b"}, false},
		"another card":    {files{"sys/block/mmcblk0/device/cid": "a"}, files{"sys/block/mmcblk0/device/cid": "b"}, false},
		"another address": {port("eth0", "b8:27:eb:00:00:01"), port("eth0", "b8:27:eb:00:00:02"), false},
		"a random one":    {port("eth0", "ba:27:eb:00:00:01"), port("eth0", "ba:27:eb:00:00:02"), true},
		"a further port":  {port("eth0", "b8:27:eb:00:00:01"), port("wwan0", "b8:27:eb:00:00:02"), true},
		"a late port":     {nil, port("eth0", "b8:27:eb:00:00:01"), true},
	} {
		d := newDisk(t, c.first)
		d.describe()
		then := files{installation: "id"}
		maps.Copy(then, c.then)
		d.write(then)
		d.describe()
		if keeps := d.read(installation) != ""; keeps != c.keeps {
			t.Errorf("%s: the keys are kept: %t", name, keeps)
		}
	}
}

func TestAtBootNamesMissingTools(t *testing.T) {
	if said, exit := newDisk(t, nil).run("PATH=/nowhere; install_service bundle"); exit != 9 || !strings.Contains(said, " cmp ") {
		t.Errorf("exit %d: %s", exit, said)
	}
}

func TestServiceErasesOnlyBundleWithItsKey(t *testing.T) {
	for content, erased := range map[string]bool{"a\x00\xffthe key\n\x00": true, "another file": false} {
		d := newDisk(t, map[string]string{"join.sh": content, "var/lib/fleet-join/bundle": "join.sh"})
		said, exit := d.run("add_unit; remove_service")
		left, _ := filepath.Glob(d.root + "/*/*/*/*fleet-join*")
		if exit != 0 || said != "" || (d.read("join.sh") == "") != erased || len(left) > 0 {
			t.Errorf("%q: exit %d, %q, and %v are left", content, exit, said, left)
		}
	}
}
