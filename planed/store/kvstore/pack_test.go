package kvstore

import (
	"bytes"
	"encoding/binary"
	"testing"
)

// FuzzPackedHotKeepsEveryField checks that a Hot survives packing and unpacking. It also fails if Hot gets a new
// field that is not packed.
func FuzzPackedHotKeepsEveryField(f *testing.F) {
	full := Hot{ownCheckInInterval: 1} // a summary omits the interval 0
	const twice = 1                    // the size of Hot.cloneSuspected, which is in both the summary and the pulse
	if got, want := len(full.PackRowSummary())+len(full.PackPulse()), binary.Size(full)-binary.Size(full.QueueSummary)+twice; got != want {
		f.Fatalf("%d bytes are packed, want %d", got, want)
	}

	f.Add(bytes.Repeat([]byte{1, 2, 3}, 200), bytes.Repeat([]byte{4, 5, 6}, 50))
	f.Add([]byte{1}, []byte{})
	f.Fuzz(func(t *testing.T, summary, pulse []byte) {
		var h, again Hot
		err := h.Unpack(summary, pulse)
		if short := len(summary) < minSummaryLen || len(pulse) < minPulseLen; short != (err != nil) {
			t.Fatalf("Unpack: got %v, want an error only for short input", err)
		}
		if err := again.Unpack(h.PackRowSummary(), h.PackPulse()); err != nil || again != h {
			t.Fatalf("%+v became %+v, %v", h, again, err)
		}
	})
}
