package teamdir

import (
	"os"
	"testing"

	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
)

func TestEntryCannotCarryOptionsOrPaths(t *testing.T) { // R46
	for name, change := range map[string]func(*Machine){
		"path as ID":                 func(m *Machine) { m.ID = "../x" },
		"path as name":               func(m *Machine) { m.Name = "../x" },
		"bad encryption key":         func(m *Machine) { m.AudienceKey = "x" },
		"bad signing key":            func(m *Machine) { m.SigningKey = "x" },
		"bad pin":                    func(m *Machine) { m.HostKeyPins = []HostKeyPin{{Key: "x"}} },
		"option as host":             func(m *Machine) { m.Link.Host = "-v" },
		"option as account":          func(m *Machine) { m.Link.Account = "-v" },
		"option as jump host":        func(m *Machine) { m.Link.Jump = "a,-v" },
		"option as proxy":            func(m *Machine) { m.Link.ProxyCommand = "-v" },
		"hidden text in proxy":       func(m *Machine) { m.Link.ProxyCommand = "a\rb" },
		"relative data directory":    func(m *Machine) { m.Link.DataDir = "data" },
		"relative runtime directory": func(m *Machine) { m.Link.RuntimeDir = "run" },
	} {
		link := &Link{Host: "web", Account: "dana", ServiceScope: "user", ServiceManager: "systemd", DataDir: "/data", RuntimeDir: "/run"}
		m := &Machine{ID: wire.NewMachineID(), Name: "web", Link: link}
		if err := checkMachine(m, m.ID); err != nil {
			t.Fatal(err)
		}
		change(m)
		if checkMachine(m, m.ID) == nil {
			t.Errorf("%s: accepted", name)
		}
	}

	if checkMachine(&Machine{ID: wire.NewMachineID()}, wire.NewMachineID()) == nil {
		t.Error("another machine's entry is accepted")
	}
}

func TestFilesStayInsideDirectory(t *testing.T) { // R46
	f := teamlist.SignedFile("text")
	for prefix, want := range map[string]bool{MachinesDir + "/a": true, MachinesDir + "/a/../../a": false, MachinesDir + "/.a": false, "../a": false} {
		if got := nameMatchesContent(prefix+nameWithDigest("", f), f); got != want {
			t.Errorf("nameMatchesContent(%s): got %t, want %t", prefix, got, want)
		}
	}

	if nameMatchesContent(MachinesDir+"/a"+nameWithDigest("", f), teamlist.SignedFile("other")) {
		t.Error("a file can take the name of another")
	}

	dir := t.TempDir()
	if err := os.Symlink(t.TempDir(), dir+"/link"); err != nil {
		t.Fatal(err)
	}

	for name, want := range map[string]bool{"plain/a": true, "link/a": false} {
		if err := writeFile(dir, name, f); (err == nil) != want {
			t.Errorf("writeFile(%s): got %v, want success %t", name, err, want)
		}
	}
}
