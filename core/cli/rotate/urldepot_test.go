package rotate

import (
	"testing"

	"fleet.example/fleet/core/depot"
)

func TestOnlyDepotAtFormerNameMustMove(t *testing.T) {
	beside := &depot.Location{URL: "https://old.example:8444"}
	for _, c := range []struct {
		name     string
		location *depot.Location
		to, want string
	}{
		{"a new name", beside, "https://new.example", "https://new.example:8444"},
		{"an IPv6 address", beside, "https://[2001:db8::1]:8443", "https://[2001:db8::1]:8444"},
		{"only a new port", beside, "https://old.example:8443", ""},
		{"an aborted move", beside, "", ""},
		{"another host", &depot.Location{URL: "https://depot.example:8444"}, "https://new.example", ""},
		{"a bucket", &depot.Location{URL: "https://old.example:9000", Bucket: "fleet"}, "https://new.example", ""},
		{"no depot", nil, "https://new.example", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			if got := depotURLAfterMove(c.location, "https://old.example", c.to); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}
