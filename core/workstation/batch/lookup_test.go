package batch

import (
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func FuzzReference(f *testing.F) {
	for _, seed := range []string{"nightly", "box/nightly", "mo:nightly", "box/mo:nightly", "/x", ":x", "a/b/c", "mo:box/x", ""} {
		f.Add(seed)
	}

	f.Fuzz(func(t *testing.T, word string) {
		ref, err := ParseOrderRef(word)
		if err != nil {
			return
		}

		again := ref.ID
		if ref.Submitter != "" {
			again = ref.Submitter + ":" + again
		}
		if ref.Machine != "" {
			again = ref.Machine + "/" + again
		}
		if again != word || !wire.IsOrderID(ref.ID) {
			t.Errorf("%q is read as %+v", word, ref)
		}
	})
}
