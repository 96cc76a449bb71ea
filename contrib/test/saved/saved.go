// Package saved encodes text in the ways that editors and shells save it. Tests use it for code that reads files
// written by users.
package saved

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf16"
)

// Forms returns the text with different line ends and encodings, keyed by the name of the form. The given text must
// have LF line ends.
func Forms(text string) map[string]string {
	windows := strings.ReplaceAll(text, "\n", "\r\n")
	return map[string]string{
		"LF":              text,
		"CR LF":           windows,
		"CR":              strings.ReplaceAll(text, "\n", "\r"),
		"UTF-8 with mark": "\ufeff" + windows,
		"UTF-16LE":        wide(binary.LittleEndian, "\ufeff"+windows),
		"UTF-16BE":        wide(binary.BigEndian, "\ufeff"+text),
	}
}

// Files runs a subtest for each form of the text, with the path of a private file.
func Files(t *testing.T, text string, test func(t *testing.T, path string)) {
	for name, form := range Forms(text) {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "saved")
			if err := os.WriteFile(path, []byte(form), 0o600); err != nil {
				t.Fatal(err)
			}
			test(t, path)
		})
	}
}

func wide(order binary.AppendByteOrder, text string) string {
	var b []byte
	for _, unit := range utf16.Encode([]rune(text)) {
		b = order.AppendUint16(b, unit)
	}
	return string(b)
}
