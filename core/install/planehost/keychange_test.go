package planehost

import (
	"fmt"
	"slices"
	"testing"
)

// model is a server, and the workstations of two administrators.
type model struct {
	KeyState
	here      map[string]*WorkstationKeys
	serial    int
	certified map[string]string // the intermediate that each root has certified at its creation
	rootKeyAt string
}

func (m *model) fresh() string {
	m.serial++
	return fmt.Sprint("new", m.serial)
}

func (m *model) apply(t *testing.T, step KeyStep, admin string) {
	here := m.here[admin]
	if m.Recipient == "old" && step != NewRecoveryKey {
		t.Errorf("%s while backups are for the old recovery key", step)
	}

	switch step {
	case NewRecoveryKey:
		m.Recipient, m.HasRecoveryKey = m.fresh(), true
	case MoveRecoveryKey:
		here.Recipient, m.HasRecoveryKey = m.Recipient, false
	case NewInterimRoot, NewFinalRoot:
		m.NextRootPin = m.fresh()
		m.certified[m.NextRootPin] = m.IntermediatePin
		m.HasInterimKey, m.HasFinalKey = true, step == NewFinalRoot
	case RotateToNext:
		m.RootPin, m.NextRootPin = m.NextRootPin, ""
		m.HasInterimKey = !m.HasFinalKey
		for _, each := range m.here { // as after a kill before the last part
			each.KnowsRoot = false
		}
	case FollowRoot:
		here.KnowsRoot = true
	case RenewAuthority:
		m.IntermediatePin = m.fresh()
	case MoveRootKey:
		m.HasFinalKey, m.rootKeyAt = false, admin
	case NewDepotKey:
		m.DepotPin = m.fresh()
		for _, each := range m.here {
			each.KnowsDepotPin = false
		}
	case FollowDepot:
		here.KnowsDepotPin = true
	case RotateGate:
		m.GateVersion++
	}
}

func TestKeyStepsNeverExposeNewSecret(t *testing.T) { // R63
	old := ServerKeys{RootPin: "old", IntermediatePin: "old", DepotPin: "old", Recipient: "old", GateVersion: 1}
	for handover := range 16 {
		t.Run(fmt.Sprint("a colleague continues after step ", handover), func(t *testing.T) {
			r := KeyChange{Old: &old}
			m := &model{ServerKeys: old, certified: map[string]string{},
				here: map[string]*WorkstationKeys{"mo": {KnowsRoot: true, KnowsDepotPin: true}, "ivy": {KnowsRoot: true, KnowsDepotPin: true}}}
			for n := 0; ; n++ {
				admin := map[bool]string{true: "mo", false: "ivy"}[n < handover]
				step := r.NextKeyStep(m.KeyState, *m.here[admin])
				if step == KeysAreNew {
					break
				}
				if n == 30 {
					t.Fatalf("the steps do not end: %+v", m.KeyState)
				}
				m.apply(t, step, admin)
			}

			isAnyOld := slices.Contains([]string{m.RootPin, m.IntermediatePin, m.DepotPin, m.Recipient, m.certified[m.RootPin]}, "old")
			if isAnyOld || m.GateVersion != 2 || m.HasInterimKey || m.HasFinalKey || m.HasRecoveryKey {
				t.Errorf("the server ends with %+v, and its root has certified %s", m.KeyState, m.certified[m.RootPin])
			}
			if m.here[m.rootKeyAt].Recipient != m.Recipient {
				t.Errorf("%s has the root key, but not the recovery key", m.rootKeyAt)
			}
		})
	}
}

func FuzzKeyStateNamesNoOtherDirectory(f *testing.F) {
	for _, text := range []string{`record {"id":"abc"}`, `record {"id":"../x"}`, "record null", "depot AAAA", "root.final.key\nroot sha256:0"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		s, _ := parseKeyState(text)
		for _, record := range s.Records {
			if slices.Contains([]byte(record.ID), '/') {
				t.Errorf("got the ID %q", record.ID)
			}
		}
	})
}
