package wire

import (
	"strings"
	"testing"
)

func TestWhichBatchCorrectsWhich(t *testing.T) {
	for _, c := range []struct {
		later, earlier string
		want           bool
	}{
		{"patch.fix1", "patch", true},
		{"patch.fix10", "patch.fix9", true},
		{"patch", "patch", false},
		{"patch", "patch.fix1", false},
		{"patch.fix1", "patch-2", false},
		{"patch.fixed", "patch", false},
	} {
		if got := IsCorrectionOf(c.later, c.earlier); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}

	for _, id := range []string{"a", "a.fix1", "a.fix", strings.Repeat("a", 64)} {
		if next := NextCorrectionID(id); !IsOrderID(next) || !IsCorrectionOf(next, id) {
			t.Errorf("%s is followed by %s", id, next)
		}
	}
}
