package ledger

import (
	"bytes"
	"encoding/binary"
	"testing"
)

// FuzzPackedHotKeepsEveryField checks that a Hot survives packing and unpacking. It also fails if Hot gets a new
// field that is not packed.
func FuzzPackedHotKeepsEveryField(f *testing.F) {
	var zero Hot
	const twice = 1 // the size of Hot.two, which is in both the summary and the pulse
	if got, want := len(zero.Summary())+len(zero.Pulse()), binary.Size(zero)-binary.Size(zero.Orders)+twice; got != want {
		f.Fatalf("%d bytes are packed, want %d", got, want)
	}
	f.Add(bytes.Repeat([]byte{1, 2, 3}, 200), bytes.Repeat([]byte{4, 5, 6}, 50))
	f.Add([]byte{1}, []byte{})
	f.Fuzz(func(t *testing.T, summary, pulse []byte) {
		var h, again Hot
		err := h.Unpack(summary, pulse)
		if short := len(summary) < minSummary || len(pulse) < minPulse; short != (err != nil) {
			t.Fatal(err)
		}
		if err := again.Unpack(h.Summary(), h.Pulse()); err != nil || again != h {
			t.Fatalf("%+v became %+v, %v", h, again, err)
		}
	})
}
