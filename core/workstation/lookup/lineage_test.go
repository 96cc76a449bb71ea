package lookup

import (
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/naming"
)

func TestWithPredecessors(t *testing.T) {
	replaced := func(id, successor string) Device {
		d := Device{ID: id, Name: "old-" + id, Labels: map[string]string{naming.ReplacedByLabel: "web"}}
		if successor != "" {
			d.Replaced = &wire.Replacement{SuccessorID: successor}
		}
		return d
	}
	deleted := func(d Device, at int64) Device {
		d.DeletedAt = time.Unix(at, 0)
		return d
	}
	web := Device{ID: "c", Name: "web"}
	formerWeb := deleted(Device{ID: "b", Name: "web"}, 2)

	for _, c := range []struct {
		name     string
		selected Device
		others   []Device
		want     string
	}{
		{"a chain", web, []Device{deleted(replaced("a", "b"), 1), replaced("b", "c")}, "c b a"},
		{"a namesake's predecessor", web, []Device{replaced("a", "b")}, "c"},
		{"a cycle", replaced("a", "b"), []Device{replaced("a", "b"), replaced("b", "a")}, "a b"},
		{"only a name", web, []Device{deleted(replaced("a", ""), 1)}, "c a"},
		{"only a name, which was reused", web, []Device{deleted(replaced("a", ""), 1), formerWeb}, "c"},
		{"only the name of a deleted machine", formerWeb, []Device{deleted(replaced("a", ""), 1), formerWeb, replaced("d", "")}, "b a"},
	} {
		t.Run(c.name, func(t *testing.T) {
			var ids []string
			for _, d := range WithPredecessors([]Device{c.selected}, c.others) {
				ids = append(ids, d.ID)
			}
			if got := strings.Join(ids, " "); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}
