package sdk

import (
	"testing"
)

func TestRootAndInputRequireRequestedChange(t *testing.T) { // R2, R40
	id := []string{"id"}
	m := NewMachines(Description{Commands: [][]string{id}})
	for name, c := range map[string]Command{
		"listed":     {Argv: id},
		"as root":    {Argv: id, AsRoot: true},
		"with input": {Argv: id, Stdin: []byte("x")},
	} {
		for _, phase := range []Phase{PhaseUnconfirmed, PhaseExamine, PhaseChange} {
			if err := m.checkCommandAllowed(Facts{Phase: phase}, c); (err == nil) != (name == "listed" || phase == PhaseChange) {
				t.Errorf("%s, %s: got %v", name, phase, err)
			}
		}
	}
}

func TestHandleNeedsAbsolutePathAndEndsWithItsCall(t *testing.T) { // R40
	m := NewMachines(Description{})
	handle, back := m.addWithHandle(nil)
	for path, want := range map[string]bool{"/etc": true, "etc": false} {
		if _, err := m.checkPathAndGetHost(handle, path); (err == nil) != want {
			t.Errorf("%s: got %v", path, err)
		}
	}
	back()
	if _, err := m.checkPathAndGetHost(handle, "/etc"); err == nil {
		t.Error("the handle outlasts its call")
	}
}
