package team

import (
	"reflect"
	"testing"

	"fleet.example/fleet/core/workstation/teamdir"
)

func TestPullKeepsLinks(t *testing.T) { // R56
	at := func(name, host, key string) teamdir.Machine {
		return teamdir.Machine{ID: "m", Name: name, Link: &teamdir.Link{Host: host}, HostKeyPins: []teamdir.HostKeyPin{{Host: host, Key: key}}}
	}
	linked := at("db", "a", "1")
	unlinked := teamdir.Machine{ID: "m", Name: "db"}
	deleted := teamdir.Machine{ID: "m", Deleted: true}

	for name, c := range map[string]struct{ before, pulled, want teamdir.Machine }{
		"renamed":              {linked, at("old", "a", "1"), at("old", "a", "1")},
		"renamed and relinked": {linked, at("old", "b", "2"), at("old", "a", "1")},
		"unlinked":             {linked, unlinked, linked},
		"new host key":         {linked, at("db", "a", "2"), at("db", "a", "2")},
		"first link":           {unlinked, linked, linked},
		"deleted":              {linked, deleted, deleted},
	} {
		got := []teamdir.Machine{c.pulled}
		kept := restorePreviousLinks(got, []teamdir.Machine{c.before})
		if !reflect.DeepEqual(got[0], c.want) || kept == reflect.DeepEqual(c.pulled, c.want) {
			t.Errorf("%s: got %+v and %v, want %+v", name, got[0], kept, c.want)
		}
	}
}
