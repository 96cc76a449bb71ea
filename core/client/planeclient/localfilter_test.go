package planeclient

import (
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestHiddenFactIsNeverGuessed(t *testing.T) {
	m := &wire.Machine{Name: "till", Facts: map[string]string{"fw": "[address]", "build": "fw [address]", "kernel": "6.1.0-18-amd64", "model": "t1"}}
	for conditions, want := range map[string]string{
		"fw!=2.14.2.0":           "unknown",
		"fw=2.14.2.0":            "unknown",
		"build!=fw 2.14.2.0":     "unknown",
		"fw!=2.14.2.0\nmodel=t2": "no",
		"fw!=3":                  "yes",
		"fw=[address]":           "yes",
		"kernel!=6.1.0-17-amd64": "yes",
		"kernel!=6.1.0-18-amd64": "no",
	} {
		l, err := newLocalFilter(wire.MachineFilter{FactConditions: conditions})
		if err != nil {
			t.Fatal(err)
		}

		got := "no"
		if selected, err := l.match(m); err != nil {
			got = "unknown"
		} else if selected {
			got = "yes"
		}

		if got != want {
			t.Errorf("%q: got %s, want %s", conditions, got, want)
		}
	}
}
