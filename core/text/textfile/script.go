package textfile

import "bytes"

// DecodeScript returns a script in the form that an interpreter reads. A shell would skip a first line with a byte order
// mark, such as set -e, and still exit with 0. A script whose first line needs no conversion keeps every byte, because it
// can carry an archive.
func DecodeScript(saved []byte) []byte {
	if FirstLineNeedsDecoding(saved) {
		return Decode(saved)
	}
	return saved
}

// FirstLineNeedsDecoding reports whether the first line of a script is UTF-16, has a byte order mark, or ends in CR LF or CR.
func FirstLineNeedsDecoding(script []byte) bool {
	decoded := Decode(script)
	if !bytes.Contains(decoded, []byte("\n")) {
		return !bytes.Equal(script, decoded)
	}
	return !bytes.HasPrefix(script, FirstLine(decoded))
}

// FirstLine returns the first line of a text, with its LF.
func FirstLine(text []byte) []byte {
	for line := range bytes.Lines(text) {
		return line
	}
	return nil
}
