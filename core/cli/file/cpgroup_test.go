package file

import (
	"fmt"
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestGroupSize(t *testing.T) {
	var many strings.Builder
	for i := range wire.MaxTreeMembers + 1 {
		fmt.Fprintln(&many, i)
	}

	for _, c := range []struct {
		name, sources string
		want          int
	}{
		{"several directories", "a x/b /y/c/", 3},
		{"another machine", "box:a box:b other:c", 2},
		{"contents first", "x/. a b", 1},
		{"contents later", "a b x/.", 2},
		{"names that differ in case", "a b x/A", 2},
		{"an unfinished copy", "a b unfinished", 2},
		{"too many", many.String(), wire.MaxTreeMembers},
	} {
		t.Run(c.name, func(t *testing.T) {
			var transfers []*transfer
			for word := range strings.FieldsSeq(c.sources) {
				transfers = append(transfers, &transfer{src: copyEnd{copyPlace: parsePlace(word)}, resumes: word == "unfinished"})
			}
			if got := groupSize(transfers); got != c.want {
				t.Errorf("got %d, want %d", got, c.want)
			}
		})
	}
}
