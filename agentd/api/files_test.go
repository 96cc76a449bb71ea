package api

import (
	"errors"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestRangeSelectsBytes(t *testing.T) {
	const file = "0123456789"
	for header, want := range map[string]string{
		"":                            file,
		"bytes=0-0":                   "0",
		"bytes=2-4":                   "234",
		"bytes=7-":                    "789",
		"bytes=7-9223372036854775807": "789",
		"bytes=-2":                    "89",
		"bytes=-11":                   file,
		"bytes=10-":                   "", // a download resumes here if only its trailer was lost
	} {
		from, to, partial, err := parseRange(header, int64(len(file)))
		if err != nil || file[from:to] != want || partial != (header != "") {
			t.Errorf("%q: got [%d:%d], partial %t, error %v; want %q", header, from, to, partial, err, want)
		}
	}

	for _, header := range []string{"2-4", "bytes=2", "bytes=-", "bytes=-0", "bytes=--2", "bytes=11-", "bytes=4-3", "bytes=x-", "bytes=0-1,3-4"} {
		_, _, _, err := parseRange(header, int64(len(file)))
		if refusal, ok := errors.AsType[*wire.Refusal](err); !ok || refusal.Code != wire.CodeBadRange {
			t.Errorf("%q: got %v, want code %q", header, err, wire.CodeBadRange)
		}
	}
}

func FuzzParseRange(f *testing.F) {
	f.Add("bytes=2-40", uint32(10))
	f.Add("bytes=-5", uint32(0))
	f.Fuzz(func(t *testing.T, header string, size uint32) {
		from, to, _, err := parseRange(header, int64(size))
		if err == nil && (from < 0 || from > to || to > int64(size)) {
			t.Errorf("got [%d:%d] of %d bytes", from, to, size)
		}
	})
}
