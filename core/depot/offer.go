package depot

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"strings"

	"fleet.example/fleet/core/protocol/wire"
)

// ShelfPatch describes a patch on a Shelf (see package patch). It is stored like an archive, with a key of its own.
type ShelfPatch struct {
	ShelfArchive
	Base string `json:"base"` // the SHA-256 of the archive that the patch applies to; empty for a patch from nothing
}

// Offer says where the objects of an archive or a patch are. The hash in the signed order covers all of it.
type Offer struct {
	Files wire.OrderFiles `json:"files"`
	Lines string          `json:"lines"` // as in StreamIndex
	Base  string          `json:"base"`  // set for a patch; see ShelfPatch
	// Patch is a shorter way to the same archive, or nil. In a patch, it is the next one to try, which the agent of
	// 4327fdef ignores.
	Patch *Offer `json:"next,omitempty"`
}

// Format implements fmt.Formatter, so that the key cannot be printed by mistake.
func (Offer) Format(f fmt.State, _ rune) { fmt.Fprint(f, "[offer]") }

// patchFragment begins the fragment of the last URL in an index, which has the offer of the patch.
//
// A field of the order cannot name the patch, because released agents refuse unknown fields, and an agent can be rolled back
// while the order waits. An HTTP client sends no fragment, so such an agent downloads the whole archive.
const patchFragment = "#patch="

// encodeIndex returns the body of StreamIndex.
func (o *Offer) encodeIndex() []byte {
	if o.Patch == nil {
		return []byte(o.Lines)
	}
	text, _ := json.Marshal(o.Patch) // never fails: it has only strings and a number
	return []byte(strings.TrimSuffix(o.Lines, "\n") + patchFragment + base64.RawURLEncoding.EncodeToString(text) + "\n")
}

// parseIndex reverses Offer.encodeIndex. It ignores a patch that it does not understand.
func parseIndex(files wire.OrderFiles, index []byte) *Offer {
	lines, fragment, _ := strings.Cut(string(index), patchFragment)
	offer := &Offer{Files: files, Lines: lines}
	text, err := base64.RawURLEncoding.DecodeString(fragment)
	if err != nil || json.Unmarshal(text, &offer.Patch) != nil {
		offer.Patch = nil
	}
	return offer
}
