package reach

import (
	"fmt"
	"io"
	"strings"
	"unicode"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/text/textfile"
)

// maxEnvFileBytes is the maximum size of an --env-file, in bytes.
const maxEnvFileBytes = 1 << 20

// readEnvFile reads variables from the named file into env. The name "-" means standard input.
func readEnvFile(c *command.Call, name string, env map[string]string) error {
	if name == "-" {
		return parseEnv(c.InterruptibleStdin(), "standard input", env)
	}
	f, err := textfile.OpenInterruptible(c.ResolvePath(name))
	if err != nil {
		return fmt.Errorf("cannot read variables: %w", err)
	}
	defer f.Close()
	return parseEnv(f, name, env)
}

// parseEnv reads K=V lines, skipping empty lines and lines that start with #. Its errors never quote a line,
// because values may be secret. It rejects an oversized file, because truncating the file would silently
// change the environment.
func parseEnv(r io.Reader, name string, env map[string]string) error {
	text, err := io.ReadAll(io.LimitReader(r, maxEnvFileBytes+1))
	if err != nil {
		return fmt.Errorf("cannot read variables: %w", err)
	}
	if len(text) > maxEnvFileBytes {
		return fault.Usagef("%s: more than %d bytes of variables", name, maxEnvFileBytes)
	}

	n := 0
	for line := range strings.Lines(string(textfile.Decode(text))) {
		n++
		line = strings.TrimRight(line, "\r\n")
		if t := strings.TrimSpace(line); t == "" || t[0] == '#' {
			continue
		}
		if strings.Contains(line, "\x00") { // NUL is the only byte that a variable cannot contain
			return fault.Usagef("%s: line %d: %s", name, n, textfile.ErrEncoding)
		}

		k, v, ok := strings.Cut(line, "=")
		k = strings.TrimSpace(k)
		if !ok || k == "" {
			return fault.Usagef("%s: line %d is not K=V", name, n)
		}

		if words := strings.Fields(k); len(words) == 2 && words[0] == "export" {
			k = words[1]
		}
		if strings.ContainsFunc(k, unicode.IsSpace) || k[0] == '$' || k[0] == ';' { // looks like shell or INI syntax
			return fault.Usagef("%s: line %d is not K=V", name, n)
		}
		env[k] = v
	}

	return nil
}
