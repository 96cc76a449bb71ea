package login

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"fleet.example/fleet/core/text/textfile"
)

// addEnvironmentD appends the variables from the *.conf files in dirs, in file name order. A file overrides one
// with the same name in an earlier directory. As in systemd, unreadable files are skipped.
func addEnvironmentD(env []string, dirs ...string) []string {
	files := map[string]string{}
	for _, dir := range dirs {
		entries, _ := os.ReadDir(dir)
		for _, e := range entries {
			if strings.HasSuffix(e.Name(), ".conf") {
				files[e.Name()] = filepath.Join(dir, e.Name())
			}
		}
	}

	for _, name := range slices.Sorted(maps.Keys(files)) {
		if text, err := textfile.ReadDecoded(files[name], maxEnv); err == nil {
			env = addAssignments(env, string(text))
		}
	}

	return env
}

// addAssignments appends the KEY=VALUE lines of one file to env. Values may be quoted, and may contain $KEY,
// ${KEY}, ${KEY:-default} and ${KEY:+alternative}.
func addAssignments(env []string, text string) []string {
	budget := maxEnv
	for text != "" {
		line, rest, _ := strings.Cut(text, "\n")
		k, v, ok := strings.Cut(line, "=")
		if k = strings.TrimSpace(k); !ok || k == "" || strings.ContainsAny(k, "#; \t\x00") {
			text = rest
			continue
		}

		if v, text = cutValue(text[len(line)-len(v):]); strings.ContainsRune(v, 0) {
			continue
		}
		if v = expand(v, env, &budget, 0); budget < 0 {
			break
		}
		env = append(env, k+"="+v)
	}

	return env
}

// cutValue reads a value as systemd does: quoted parts, and then plain text up to the end of the line.
func cutValue(s string) (value, rest string) {
	var out []byte
	var quote byte
	plain, keep := false, 0 // keep is the length of the value without trailing white space
	for i := 0; i < len(s); i++ {
		c := s[i]
		switch blank := c == ' ' || c == '\t' || c == '\r'; {
		case quote == 0 && c == '\n':
			return string(out[:keep]), s[i+1:]
		case quote == 0 && blank:
			if plain {
				out = append(out, c)
			}
			continue
		case quote == 0 && !plain && (c == '"' || c == '\''):
			quote = c
			continue
		case quote != 0 && c == quote:
			quote = 0
			continue
		case c == '\\' && i+1 < len(s) && canBeEscaped(s[i+1], quote):
			if i++; s[i] != '\n' {
				out = append(out, s[i])
			}
		default:
			out = append(out, c)
		}

		plain, keep = quote == 0, len(out)
	}

	return string(out[:keep]), ""
}

// canBeEscaped reports whether a backslash escapes c inside the given quote, which is 0 outside of quotes.
func canBeEscaped(c, quote byte) bool {
	if quote == '"' {
		return strings.IndexByte("\"\\`$\n", c) >= 0
	}
	return quote == 0
}

// maxNesting limits the depth of ${A:-${B:-…}}. Anything deeper is left unexpanded.
const maxNesting = 16

// expand replaces the variables in s, and subtracts the length of their values from *budget, in bytes.
func expand(s string, env []string, budget *int, depth int) string {
	if depth > maxNesting {
		return s
	}

	value := func(name string) string {
		if name == "$" {
			return name
		}

		name, operation, _ := strings.Cut(name, ":")
		v := lookupEnv(env, name)
		usesDefault := strings.HasPrefix(operation, "-") && v == ""
		usesAlternative := strings.HasPrefix(operation, "+") && v != ""
		if usesDefault || usesAlternative {
			return expand(operation[1:], env, budget, depth+1)
		}

		if *budget -= len(v); *budget < 0 {
			return ""
		}

		return v
	}

	var out strings.Builder
	for { // os.Expand alone would end a nested ${…} at the first closing brace
		before, rest, _ := strings.Cut(s, "${")
		out.WriteString(os.Expand(before, value))
		end := closingBrace(rest)
		if end < 0 {
			return out.String() + s[len(before):]
		}
		out.WriteString(value(rest[:end]))
		s = rest[end+1:]
	}
}

// closingBrace returns the index of the first unmatched } in s, or -1.
func closingBrace(s string) int {
	open := 0
	for i, c := range s {
		switch c {
		case '{':
			open++
		case '}':
			if open--; open < 0 {
				return i
			}
		}
	}

	return -1
}
