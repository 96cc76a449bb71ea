package logfile

import (
	"bytes"
	"regexp"
)

// RedactPaths replaces every absolute path in the log lines with "[path]" (R39). OS errors include paths, and
// even a path to one of agentd's own files reveals the account's home directory. Since a path may contain
// spaces, it is taken to extend to the next ": ", double quote or end of line.
func RedactPaths(lines []byte) []byte {
	// Compile the regexp here, not at package level, so that it uses no memory while the agent is idle.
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
