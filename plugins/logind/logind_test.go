package logind

import (
	"testing"
)

func TestEscape(t *testing.T) {
	if got, want := EscapeAccount(`CORP\o'né`), `CORP\\o\'n\303\251`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
