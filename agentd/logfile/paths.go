package logfile

import (
	"bytes"
	"regexp"
)

// WithoutPaths replaces every absolute path in lines of the log by "[path]" (R39). Errors of the
// operating system name files, and even the paths of agentd's own files reveal the account's home.
// A path can contain spaces, so it ends only before ": ", at the quote that ends its value, or at
// the end of the line.
func WithoutPaths(lines []byte) []byte {
	// The expression is compiled here, so that an idle agent needs no memory for it.
	path := regexp.MustCompile(`([ ="'(])/(?:\\.|:[^ "\n]|[^:"\n])+`)
	out := make([]byte, 0, len(lines))
	for line := range bytes.Lines(lines) {
		if bytes.IndexByte(line, '/') >= 0 {
			line = path.ReplaceAll(line, []byte("${1}[path]"))
		}
		out = append(out, line...)
	}
	return out
}
