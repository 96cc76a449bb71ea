package cli

import (
	"fmt"
	"slices"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/text/textfile"
)

// settingsVariable names the file with the settings.
const settingsVariable = "PLANED_CONFIG"

// loadSettings returns the values that the environment and the settings file give to the named flags. The variable of
// --tls-cert is PLANED_TLS_CERT. A variable has priority over the file.
func loadSettings(getenv func(string) string, flags []string) (map[string]string, error) {
	settings := map[string]string{}
	if file := getenv(settingsVariable); file != "" {
		b, err := textfile.ReadDecoded(file, 64<<10)
		if err != nil {
			return nil, fmt.Errorf("cannot read the file in %s: %w", settingsVariable, err)
		}
		settings, err = parseSettings(string(b), flags)
		if err != nil {
			return nil, fault.Usagef("%s: %s", file, err).WithHint("use the form NAME = VALUE, where NAME is a planed serve flag")
		}
	}

	for _, name := range flags {
		if value := getenv("PLANED_" + strings.ToUpper(strings.ReplaceAll(name, "-", "_"))); value != "" {
			settings[name] = value
		}
	}

	return settings, nil
}

// parseSettings reads lines of the form "NAME = VALUE". A line that starts with # is a comment. Errors do not quote the
// text, because a file with a secret may have been named by mistake.
func parseSettings(text string, flags []string) (map[string]string, error) {
	settings := map[string]string{}
	for i, line := range strings.Split(text, "\n") {
		line = strings.TrimSpace(line)
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}

		name, value, found := strings.Cut(line, "=")
		name = strings.TrimSpace(name)
		if !found || !slices.Contains(flags, name) {
			return nil, fmt.Errorf("line %d is not a known setting", i+1)
		}

		if _, again := settings[name]; again {
			return nil, fmt.Errorf("line %d sets %s a second time", i+1, name)
		}
		settings[name] = strings.TrimSpace(value)
	}

	return settings, nil
}
