package sshconfig

import (
	"strconv"
	"strings"
)

// debugTrace records which configuration files ssh read and whether it ran any programs, according to `ssh -vvv`.
type debugTrace struct {
	version           string   // the version of ssh and its libraries
	filesRead         []string // the configuration files that ssh read, including repeats
	unmatchedIncludes []string // Include patterns that matched no file
	ranMatchExec      bool     // a Match exec ran a program
	skippedExecs      int      // how many Match exec programs ssh skipped because other criteria did not match
}

func parseTrace(stderr string) *debugTrace {
	t := &debugTrace{}
	for line := range strings.Lines(stderr) {
		line = strings.TrimRight(line, "\r\n")
		text, debug := cutDebugPrefix(line)
		if isSSHVersionLine(text) {
			t.version = text
			continue
		}

		if !debug {
			continue
		}
		if name, ok := strings.CutPrefix(text, "Reading configuration data "); ok {
			t.filesRead = append(t.filesRead, decodeVisEscapes(name))
		}

		if _, pattern, ok := strings.Cut(text, ": include "); ok {
			if pattern, ok = strings.CutSuffix(pattern, " matched no files"); ok {
				t.unmatchedIncludes = append(t.unmatchedIncludes, decodeVisEscapes(pattern))
			}
		}

		t.ranMatchExec = t.ranMatchExec || strings.HasPrefix(text, "Executing command")
		if strings.Contains(text, ": skipped exec ") {
			t.skippedExecs++
		}
	}

	return t
}

// cutDebugPrefix removes the "debugN: " prefix from a line of `ssh -vvv`, and reports whether there was one. Lines
// without the prefix are messages that ssh prints even without -v.
func cutDebugPrefix(line string) (text string, debug bool) {
	for _, level := range []string{"debug1: ", "debug2: ", "debug3: "} {
		if text, ok := strings.CutPrefix(line, level); ok {
			return text, true
		}
	}
	return line, false
}

func isSSHVersionLine(text string) bool {
	return strings.HasPrefix(text, "OpenSSH_") && strings.Contains(text, ", ")
}

// nonDebugLines returns the lines of ssh's standard error that describe a problem.
func nonDebugLines(stderr string) []string {
	var lines []string
	for line := range strings.Lines(stderr) {
		line = strings.TrimSpace(line)
		_, debug := cutDebugPrefix(line)
		routine := strings.HasPrefix(line, "Pseudo-terminal will not be allocated") || strings.Contains(line, ": terminating, ")
		if line == "" || debug || isSSHVersionLine(line) || routine {
			continue
		}
		lines = append(lines, line)
	}
	return lines
}

// decodeVisEscapes decodes a file name that ssh encoded with vis(3). vis(3) writes a byte that is not
// printable ASCII as a backslash and three octal digits, and a backslash as two backslashes.
func decodeVisEscapes(s string) string {
	if !strings.Contains(s, `\`) {
		return s
	}

	var b strings.Builder
	for i := 0; i < len(s); i++ {
		if s[i] == '\\' && i+3 < len(s) {
			if n, err := strconv.ParseUint(s[i+1:i+4], 8, 8); err == nil {
				b.WriteByte(byte(n))
				i += 3
				continue
			}
		}
		if s[i] == '\\' && i+1 < len(s) && s[i+1] == '\\' {
			i++
		}
		b.WriteByte(s[i])
	}

	return b.String()
}
