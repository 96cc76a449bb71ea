package file

import (
	"testing"

	"fleet.example/fleet/core/workstation/exclude"
)

func TestAnchoredPatternMustFitItsSource(t *testing.T) {
	for _, row := range []struct {
		pattern, source string
		isRefused       bool
	}{
		{".env", "app/", false}, {"/app/.env", "app/", false}, {"/a*/.env", "box:srv/app", false}, {"/.env", "app/.", false}, {"/.env", ".", false},
		{"/.env", "app/", true}, {"/.ssh", "box:~", true}, {"/.ssh", "box:", true},
		{"./.env", "app/.", true}, {"/srv/app/keys", "box:/srv/app/.", true},
	} {
		if err := exclude.Check([]string{row.pattern}, excludeSources([]string{row.source})); (err != nil) != row.isRefused {
			t.Errorf("%+v: got %v", row, err)
		}
	}
}
