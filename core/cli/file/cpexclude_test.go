package file

import "testing"

func TestAnchoredPatternMustFitItsSource(t *testing.T) {
	for _, row := range []struct {
		pattern, source string
		isRefused       bool
	}{
		{".env", "app/", false}, {"/app/.env", "app/", false}, {"/a*/.env", "box:srv/app", false}, {"/.env", "app/.", false}, {"/.env", ".", false},
		{"/.env", "app/", true}, {"/.ssh", "box:~", true}, {"/.ssh", "box:", true},
	} {
		if err := checkAnchors([]string{row.pattern}, []string{row.source}); (err != nil) != row.isRefused {
			t.Errorf("%+v: got %v", row, err)
		}
	}
}
