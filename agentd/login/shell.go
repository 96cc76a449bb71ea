package login

import (
	"context"
	"io"
	"os"
	"slices"
	"strings"

	"fleet.example/fleet/core/protocol/wire"
)

// systemEnvironmentFile is the file from which pam_env(8) sets the variables of every login.
const systemEnvironmentFile = "/etc/environment"

// CaptureAllowlistedEnv is like Capture, but for a shell in which a person has worked. Such a shell can hold secrets, and variables
// of a terminal or a desktop. CaptureAllowlistedEnv therefore takes only the search path, the locale, the time zone, and the
// variables that the system gives to every login.
func CaptureAllowlistedEnv(ctx context.Context, home string, env []string) *wire.SSHLoginEnv {
	return Capture(ctx, home, filterAllowlistedEnv(env, readSystemFile(systemEnvironmentFile)))
}

// readSystemFile returns the start of a file that a system need not have, or "".
func readSystemFile(path string) string {
	f, err := os.Open(path)
	if err != nil {
		return ""
	}
	defer f.Close()
	text, _ := io.ReadAll(io.LimitReader(f, maxEnv))
	return string(text)
}

// filterAllowlistedEnv returns the variables that CaptureAllowlistedEnv takes. `system` is the text of systemEnvironmentFile.
func filterAllowlistedEnv(env []string, system string) []string {
	names := []string{"PATH", "LANG", "LANGUAGE", "TZ"}
	for line := range strings.Lines(system) {
		if name, _, assigns := strings.Cut(strings.TrimPrefix(strings.TrimSpace(line), "export "), "="); assigns {
			names = append(names, name)
		}
	}
	return slices.DeleteFunc(slices.Clone(env), func(kv string) bool {
		name, _, _ := strings.Cut(kv, "=")
		return !slices.Contains(names, name) && !strings.HasPrefix(name, "LC_")
	})
}
