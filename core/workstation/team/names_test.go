package team

import (
	"testing"

	"fleet.example/fleet/core/text/naming"
	"fleet.example/fleet/core/workstation/teamdir"
)

func TestOnlyTypedHostConfirmsName(t *testing.T) { // R48
	for destination, want := range map[string]bool{
		"web": true, "root@web": true, "ssh://root@web:2222": true, "web.example.org": true,
		"web@db": false, "web2": false, "db.web": false, "[::1]:22": false,
	} {
		if got := isNameOfHost("web", destination); got != want {
			t.Errorf("%s: got %v", destination, got)
		}
	}
	if isNameOfHost("10", "10.0.0.5") {
		t.Error("a part of an address counts as a name")
	}
}

type silence struct{}

func (silence) Notef(string, ...any) {}

func TestNamesStayUniqueAndClaimsAreMarked(t *testing.T) { // R48
	d := &draft{deps: Deps{Printer: silence{}}, machinesByID: map[string]*teamdir.Machine{},
		userChosenNames:  map[string]string{"old": "aside", "new": "db", "second": "web"},
		unconfirmedNames: map[string]string{"impostor": "web", "rival": "db", "unnamed": "kiosk-9"}}
	for id, name := range map[string]string{"first": "web", "old": "db", "new": "", "second": "", "impostor": "", "rival": "", "unnamed": ""} {
		d.machinesByID[id] = &teamdir.Machine{ID: id, Name: name}
	}

	d.applyProposedNames()
	want := map[string]string{"first": "web", "old": "aside", "new": "db", "unnamed": "kiosk-9"}
	for id, m := range d.machinesByID {
		if marked := m.Labels[naming.UnconfirmedLabel] != ""; m.Name != want[id] || marked != (id == "unnamed") {
			t.Errorf("%s has the name %q and the labels %v", id, m.Name, m.Labels)
		}
	}
}

func TestNameThatIsOfferedTwiceGoesToNeither(t *testing.T) { // R48
	d := &draft{deps: Deps{Printer: silence{}}, machinesByID: map[string]*teamdir.Machine{},
		userChosenNames: map[string]string{"a": "web", "b": "web", "c": "db", "typed": "db"}, nameJustConfirmed: map[string]bool{"typed": true}}
	for id := range d.userChosenNames {
		d.machinesByID[id] = &teamdir.Machine{ID: id}
	}
	d.applyProposedNames()
	for id, m := range d.machinesByID {
		if (m.Name != "") != (id == "typed") {
			t.Errorf("%s has the name %q", id, m.Name)
		}
	}
}

func TestNewNameOfEntry(t *testing.T) { // R48
	for name, test := range map[string]struct {
		how, offered, mark string
		deleted            bool
		wantName, wantMark string
	}{
		"typed":                          {"typed", "new", naming.UnconfirmedNameValue, false, "new", ""},
		"typed again":                    {"typed", "old", naming.UnconfirmedNameValue, false, "old", ""},
		"typed, but taken":               {"typed", "web", naming.UnconfirmedNameValue, false, "", naming.UnconfirmedNameValue},
		"typed for an unconfirmed copy":  {"typed", "new", "image", false, "new", "image"},
		"stored on this computer":        {"stored", "new", naming.UnconfirmedNameValue, false, "new", naming.UnconfirmedNameValue},
		"name of a deleted machine":      {"typed", "gone", "", false, "gone", ""},
		"for a deleted machine":          {"typed", "new", "", true, "old", ""},
		"invalid":                        {"claimed", "a b", "", false, "old", ""},
		"claimed by an unconfirmed copy": {"claimed", "new", "image", false, "old", "image"},
	} {
		m := &teamdir.Machine{ID: "m", Name: "old", Deleted: test.deleted}
		if test.mark != "" {
			m.Labels = map[string]string{naming.UnconfirmedLabel: test.mark}
		}

		d := &draft{deps: Deps{Printer: silence{}}, nameJustConfirmed: map[string]bool{"m": test.how == "typed"}}
		d.machinesByID = map[string]*teamdir.Machine{"m": m, "w": {ID: "w", Name: "web"}, "x": {Name: "gone", Deleted: true}, "y": {Deleted: true}}
		if test.how == "claimed" {
			d.unconfirmedNames = map[string]string{"m": test.offered}
		} else {
			d.userChosenNames = map[string]string{"m": test.offered, "w": "web", "y": test.offered}
			d.nameJustConfirmed["w"] = true
		}

		d.applyProposedNames()
		if m.Name != test.wantName || m.Labels[naming.UnconfirmedLabel] != test.wantMark {
			t.Errorf("%s: got %q with %v", name, m.Name, m.Labels)
		}
	}
}
