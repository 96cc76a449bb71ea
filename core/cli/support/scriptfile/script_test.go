package scriptfile

import (
	"bytes"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

func TestScriptRunsAsTheEditorShowsIt(t *testing.T) {
	for name, saved := range map[string]string{
		"LF":              "set -e\nx\n",
		"CR LF":           "set -e\r\nx\r\n",
		"CR":              "set -e\rx\r",
		"byte order mark": "\ufeffset -e\nx\n",
		"UTF-16":          "\xff\xfes\x00e\x00t\x00 \x00-\x00e\x00\r\x00\n\x00x\x00\r\x00\n\x00",
	} {
		script, err := decodeScript("a.sh", []byte(saved))
		if err != nil || string(script) != "set -e\nx\n" {
			t.Errorf(`%s: decodeScript: got script %q, error %v; want script "set -e\nx\n" and no error`, name, script, err)
		}
	}
}

func TestScriptWithArchiveKeepsEveryByte(t *testing.T) {
	saved := []byte("#!/bin/sh\nexit\n\x1f\x8b\x00\r\n\xef\xbb\xbf")
	script, err := decodeScript("a.sh", saved)
	if err != nil || !bytes.Equal(script, saved) {
		t.Errorf(`decodeScript("a.sh", saved): got script %q, error %v; want every byte unchanged`, script, err)
	}
}

func TestFileWithoutScriptIsRefused(t *testing.T) {
	for _, saved := range []string{"", "\r\n", "\ufeff", "\xff\xfe", "\x7fELF\x02\x01\x01\x00\x00\n", "\xff\xfea\x00b"} {
		script, err := decodeScript("a.sh", []byte(saved))
		if err == nil || fault.Of(err).ExitStatus != fault.Usage {
			t.Errorf("%q: decodeScript: got script %q, error %v; want an error with exit fault.Usage", saved, script, err)
		}
	}
}

func FuzzDecodeScript(f *testing.F) {
	f.Add([]byte("#!/bin/sh\r\necho\r\n"))
	f.Add([]byte("\xff\xfea\x00\n\x00"))
	f.Fuzz(func(t *testing.T, saved []byte) {
		script, err := decodeScript("a.sh", saved)
		if err == nil && (len(script) == 0 || len(script) > wire.MaxOrderInput) {
			t.Errorf("%d bytes", len(script))
		}
	})
}
