package ordercmd

import (
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func FuzzReference(f *testing.F) {
	for _, seed := range []string{"nightly", "box/nightly", "mo:nightly", "box/mo:nightly", "/x", ":x", "a/b/c", "mo:box/x", ""} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, word string) {
		ref, err := parseReference(word)
		if err != nil {
			return
		}
		again := ref.id
		if ref.person != "" {
			again = ref.person + ":" + again
		}
		if ref.machine != "" {
			again = ref.machine + "/" + again
		}
		if again != word || !wire.IsOrderID(ref.id) {
			t.Errorf("%q is read as %+v", word, ref)
		}
	})
}
