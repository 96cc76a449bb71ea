package batch

import (
	"bytes"
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
)

func TestFullOrderKeepsLatestListsAndNamesHead(t *testing.T) { // R49
	digest := teamlist.Digest("sha256:" + strings.Repeat("a", 64))
	update := &teamlist.Update{FirstListDigest: digest, HeadDigest: digest}
	for i := range 200 {
		update.Lists = append(update.Lists, bytes.Repeat([]byte{byte(i)}, 3000))
	}

	for _, textSize := range []int{0, wire.MaxOrderText} {
		text := prependMemberLists(update, []byte("signature"), textSize)
		got, err := teamlist.ParseUpdate(text)
		if err != nil || got.HeadDigest != digest || len(got.Lists) == 0 || got.Lists[len(got.Lists)-1][0] != 199 ||
			len(text)+textSize > wire.MaxSealedOrder-envelopeOverhead {
			t.Errorf("beside %d bytes, an order has %d lists in %d bytes: %v", textSize, len(got.Lists), len(text), err)
		}
	}
}
