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
	BaseSHA256 string `json:"base"` // the SHA-256 of the archive that the patch applies to; empty for a patch from nothing
}

// ArchiveOffer says where the objects of an archive or a patch are. The hash in the signed order covers all of it.
type ArchiveOffer struct {
	Files       wire.OrderFiles `json:"files"`
	ObjectLines string          `json:"lines"` // as in StreamIndex
	BaseSHA256  string          `json:"base"`  // set for a patch; see ShelfPatch
	// NextPatch is a shorter way to the same archive, or nil. In a patch, it is the next one to try, which the agent of
	// 4327fdef ignores.
	NextPatch *ArchiveOffer `json:"next,omitempty"`
}

// Format implements fmt.Formatter, so that the key cannot be printed by mistake.
func (ArchiveOffer) Format(f fmt.State, _ rune) { fmt.Fprint(f, "[offer]") }

// patchFragment begins the fragment of the last URL in an index, which has the offer of the patch.
//
// A field of the order cannot name the patch, because released agents refuse unknown fields, and an agent can be rolled back
// while the order waits. An HTTP client sends no fragment, so such an agent downloads the whole archive.
const patchFragment = "#patch="

// encodeIndex returns the body of StreamIndex.
func (o *ArchiveOffer) encodeIndex() []byte {
	if o.NextPatch == nil {
		return []byte(o.ObjectLines)
	}
	text, _ := json.Marshal(o.NextPatch) // never fails: it has only strings and a number
	return []byte(strings.TrimSuffix(o.ObjectLines, "\n") + patchFragment + base64.RawURLEncoding.EncodeToString(text) + "\n")
}

// parseIndex reverses ArchiveOffer.encodeIndex. It ignores a patch that it does not understand.
func parseIndex(files wire.OrderFiles, index []byte) *ArchiveOffer {
	lines, fragment, _ := strings.Cut(string(index), patchFragment)
	offer := &ArchiveOffer{Files: files, ObjectLines: lines}
	text, err := base64.RawURLEncoding.DecodeString(fragment)
	if err != nil || json.Unmarshal(text, &offer.NextPatch) != nil {
		offer.NextPatch = nil
	}
	return offer
}
