package frame

import (
	"bytes"
	"errors"
	"testing"
)

func FuzzPayloads(f *testing.F) {
	f.Add([]byte{0, 0, 0, 0, 0, 0, 0, 7, 'a'})
	f.Add(bytes.Repeat([]byte{0xff}, 16))
	f.Add(make([]byte, 17))
	f.Add([]byte{0, 0, 0, 0, 0, 0, 0, 9, 0, 0, 0, 0, 0, 0, 0, 1})
	f.Add([]byte(`{"code":1}`))

	f.Fuzz(func(t *testing.T, p []byte) {
		offset, data, dataErr := ParseData(p)
		only, offsetErr := ParseOffset(p)
		from, to, lostErr := ParseLostRange(p)
		_, _, resizeErr := ParseSize(p)

		var exit ExitStatus
		for _, err := range []error{dataErr, offsetErr, lostErr, resizeErr, ParseJSON(p, &exit)} {
			if err != nil && !errors.Is(err, ErrMalformed) {
				t.Errorf("parsing a payload: got %v, want no error or ErrMalformed", err)
			}
		}

		if dataErr == nil && (offset < 0 || len(data) != len(p)-8) || offsetErr == nil && only < 0 || lostErr == nil && (from < 0 || to < from) {
			t.Errorf("parsed offsets: got offset %d, only %d, from %d, %d; want none negative or out of order", offset, only, from, to)
		}
	})
}
