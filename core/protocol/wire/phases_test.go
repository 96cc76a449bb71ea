package wire

import (
	"testing"
	"time"
)

func TestOrderWithBadPhasesIsInvalid(t *testing.T) {
	withPhases := func(change func(*OrderPhases)) error {
		now := time.Now()
		o := &Order{Schema: SchemaOrderText, ID: "a", Machine: NewMachineID(), Audience: "a", Recipient: "r", Argv: []Exact{"true"},
			SignedAt: HashedTime{Time: now}, ExpiresAt: HashedTime{Time: now.Add(time.Hour)},
			Phases: &OrderPhases{WithinS: 1, Undo: &OrderScript{Name: "back.sh", Content: []byte("true")}}}
		change(o.Phases)
		return o.Check()
	}

	if err := withPhases(func(*OrderPhases) {}); err != nil {
		t.Fatal(err)
	}

	for name, change := range map[string]func(*OrderPhases){
		"no time":              func(p *OrderPhases) { p.WithinS = 0 },
		"endless time":         func(p *OrderPhases) { p.WithinS = 1 << 62 },
		"negative soak":        func(p *OrderPhases) { p.SoakS = -1 },
		"endless soak":         func(p *OrderPhases) { p.SoakS = 1 << 62 },
		"reboot without alone": func(p *OrderPhases) { p.Reboot = true }, // a limited key could otherwise reboot (R37)
		"empty script":         func(p *OrderPhases) { p.Undo.Content = nil },
		"long script":          func(p *OrderPhases) { p.Undo.Content = make([]byte, MaxOrderInput+1) },
		"zero byte in a name":  func(p *OrderPhases) { p.Undo.Name = "a\x00" },
	} {
		if withPhases(change) == nil {
			t.Errorf("%s: the order is valid", name)
		}
	}
}
